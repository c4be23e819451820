//! Parses `Debug` output into a tree, so that the messages of both codecs can be compared by field name.

#[derive(Debug, PartialEq)]
pub enum Tree<'a> {
    /// The name of a struct and its fields. A map is a struct without a name.
    Struct(&'a str, Vec<(&'a str, Tree<'a>)>),
    List(Vec<Tree<'a>>),
    Some(Box<Tree<'a>>),
    /// A number, a string, `None` or any other value without parts.
    Leaf(&'a str),
}

impl<'a> Tree<'a> {
    /// Newtypes such as `BrokerId(1)` are replaced by their content.
    pub fn parse(mut text: &'a str) -> Self {
        let tree = value(&mut text);
        assert_eq!(text, "", "text after the value");
        tree
    }
}

fn value<'a>(text: &mut &'a str) -> Tree<'a> {
    if text.starts_with('"') || text.starts_with("b\"") {
        return Tree::Leaf(take(text, quoted_length(text)));
    }
    let length = text.find(['(', ')', '[', ']', '{', '}', ',']);
    let name = take(text, length.unwrap_or(text.len())).trim();
    if skip(text, "[") {
        Tree::List(elements(text, "]", value))
    } else if skip(text, "{") {
        Tree::Struct(name, elements(text, "}", field))
    } else if skip(text, "(") {
        let content = value(text);
        assert!(skip(text, ")"), "{name} has one field");
        match name {
            "Some" => Tree::Some(Box::new(content)),
            // Only the size is printed. The name marks it.
            "Records" => Tree::Leaf(name),
            _ => content,
        }
    } else {
        Tree::Leaf(name)
    }
}

fn field<'a>(text: &mut &'a str) -> (&'a str, Tree<'a>) {
    let (name, rest) = text.split_once(": ").expect("a field has a name");
    *text = rest;
    (name.trim(), value(text))
}

fn elements<'a, T>(text: &mut &'a str, close: &str, element: fn(&mut &'a str) -> T) -> Vec<T> {
    let mut elements = Vec::new();
    while !skip(text, close) {
        elements.push(element(text));
        skip(text, ",");
    }
    elements
}

/// The length of the string or byte string literal that `text` starts with.
fn quoted_length(text: &str) -> usize {
    let mut at = text.find('"').expect("an opening quote") + 1;
    loop {
        match text.as_bytes()[at] {
            b'"' => return at + 1,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

fn take<'a>(text: &mut &'a str, length: usize) -> &'a str {
    let (taken, rest) = text.split_at(length);
    *text = rest;
    taken
}

/// Skips spaces, then `token` if it is next. Returns whether it was.
fn skip(text: &mut &str, token: &str) -> bool {
    *text = text.trim_start();
    let rest = text.strip_prefix(token);
    *text = rest.unwrap_or(text);
    rest.is_some()
}

#[test]
fn parses_nested_values() {
    let tree = Tree::parse(r#"A { b: [Id(-1), 2], c: Some(b"\"], "), d: {} }"#);
    let fields = vec![
        ("b", Tree::List(vec![Tree::Leaf("-1"), Tree::Leaf("2")])),
        ("c", Tree::Some(Box::new(Tree::Leaf(r#"b"\"], ""#)))),
        ("d", Tree::Struct("", Vec::new())),
    ];
    assert_eq!(tree, Tree::Struct("A", fields));
}
