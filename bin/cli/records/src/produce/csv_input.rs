//! Reads CSV rows as JSON objects of strings, named by the header row.

use super::Row;
use super::text_input::{TextInput, at_line, count_lines, utf8};
use millrace_common::failure::Failure;
use millrace_formats::escapes::unescape;
use millrace_formats::record::CSV_EXPORT_COLUMNS;
use millrace_plumbing::text::visible;
use std::collections::BTreeSet;
use std::io::Read;

const DELIMITERS: [u8; 4] = *b",;\t|";
/// As in spreadsheets.
const COLUMNS_MAX: usize = 16_384;
const HEADING: &str = "CSV input";
pub const LAYOUT: &str = "Correct the file, or describe it: --skip-lines N passes a title, --delimiter sets the separator, \
    and --columns names the columns of a file without a header row.";

#[derive(clap::Args, Clone, Default, PartialEq)]
pub struct CsvOptions {
    /// Separator of the columns; \t stands for a tab [default: the comma, semicolon, tab or | of the first row]
    #[arg(long, value_name = "CHAR", value_parser = delimiter, help_heading = HEADING)]
    delimiter: Option<u8>,
    /// Column names, separated by commas, for input without a header row
    #[arg(long, value_name = "NAMES", value_delimiter = ',', help_heading = HEADING)]
    columns: Vec<String>,
    /// Ignore this many lines at the start, such as a title
    #[arg(long, value_name = "N", default_value_t = 0, help_heading = HEADING)]
    skip_lines: u64,
}

fn delimiter(text: &str) -> Result<u8, String> {
    match unescape(text).as_bytes() {
        b"tab" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("expected one ASCII character other than a quote or a line ending".to_string()),
    }
}

fn parser<R: Read>(input: R, delimiter: u8) -> csv::Reader<R> {
    csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(delimiter)
        .from_reader(input)
}

pub fn read(
    source: impl Read,
    options: &CsvOptions,
    mut take: impl FnMut(Row) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut input = TextInput::new(source)?;
    let delimiter = find_first_row(&mut input, options)?;
    let named: Vec<&str> = options.columns.iter().map(|name| name.trim()).collect();
    let header = (!named.is_empty()).then(|| Header::new(&named, "--columns".to_string()));
    let mut header = header.transpose().map_err(Failure::new)?;
    let mut reader = parser(input, delimiter.unwrap_or(b','));
    let mut record = csv::ByteRecord::new();
    loop {
        let start = reader.get_ref().line;
        if !reader
            .read_byte_record(&mut record)
            .map_err(|error| at_line(start, error))?
        {
            return Ok(());
        }
        let raw = std::mem::take(&mut reader.get_mut().record);
        let text = utf8(&raw, start)?.trim_start_matches('\n');
        let line = start + count_lines(&raw[..raw.len() - text.len()]);
        let invalid = |cause: String| at_line(line, cause).with_advice(LAYOUT);
        if record.len() > COLUMNS_MAX {
            return Err(invalid(format!(
                "the row has more than {COLUMNS_MAX} columns"
            )));
        }
        let cells = record
            .iter()
            .map(|cell| utf8(cell, line))
            .collect::<Result<Vec<_>, _>>()?;
        check_quotes(text, &cells, line)?;
        if cells.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        match &header {
            None if cells[0].trim().parse::<i64>().is_ok() => {
                return Err(invalid(
                    "the first row starts with a number, so it does not look like a header"
                        .to_string(),
                ));
            }
            None if cells == CSV_EXPORT_COLUMNS => {
                let cause = "this is the console's CSV export, which escapes formulas and cannot tell null from empty text";
                return Err(at_line(line, cause).with_advice(
                    "Export JSON Lines and use --format json. To import the cells as they are, use --skip-lines 1 and --columns.",
                ));
            }
            None => {
                header = Some(
                    Header::new(&cells, format!("the header on line {line}")).map_err(invalid)?,
                )
            }
            Some(Header { origin, .. })
                if delimiter.is_none() && detect(text.as_bytes(), line)?.is_some() =>
            {
                return Err(invalid(format!(
                    "the row has several columns, but {origin} has one"
                )));
            }
            Some(header) => take(Row {
                line,
                json: header.object(&cells).map_err(invalid)?,
                input_bytes: raw.len(),
                is_comma_delimited: delimiter == Some(b','),
            })?,
        }
    }
}

/// Passes skipped lines, empty rows and Excel's `sep=;`. Returns the delimiter, unless there is only one column to tell it by.
fn find_first_row(
    input: &mut TextInput<impl Read>,
    options: &CsvOptions,
) -> Result<Option<u8>, Failure> {
    let mut delimiter = options.delimiter;
    loop {
        let line = input.line;
        input
            .read_before(|byte| byte == b'\n')
            .map_err(|error| at_line(line, error))?;
        let is_filler = |byte: &u8| DELIMITERS.contains(byte) || b" \"".contains(byte);
        match &input.record[..] {
            _ if line <= options.skip_lines => {}
            [b's', b'e', b'p', b'=', declared] => delimiter = delimiter.or(Some(*declared)),
            text if text.iter().all(is_filler) => {}
            text => {
                if delimiter.is_none() {
                    delimiter = detect(text, line)?;
                }
                input.unread();
                return Ok(delimiter);
            }
        }
        input.record.clear();
        match input.peek().map_err(|error| at_line(line, error))? {
            Some(_) => input.skip(),
            None => return Ok(delimiter),
        }
    }
}

/// The delimiter that is most frequent outside quotes.
fn detect(text: &[u8], line: u64) -> Result<Option<u8>, Failure> {
    let unquoted = || text.split(|byte| *byte == b'"').step_by(2).flatten();
    let mut counts = DELIMITERS.map(|delimiter| {
        (
            unquoted().filter(|byte| **byte == delimiter).count(),
            delimiter,
        )
    });
    counts.sort_unstable();
    match counts {
        [.., (0, _)] => Ok(None),
        [.., (fewer, _), (most, delimiter)] if fewer < most => Ok(Some(delimiter)),
        [.., (_, a), (_, b)] => {
            let cause = format!(
                "the delimiter could be `{}` or `{}`",
                a.escape_ascii(),
                b.escape_ascii()
            );
            Err(at_line(line, cause).with_advice("Choose one with --delimiter."))
        }
    }
}

/// The parser accepts any quoting, and would merge the rows after a stray quote into one cell.
fn check_quotes(mut text: &str, cells: &[&str], line: u64) -> Result<(), Failure> {
    for (column, cell) in (1..).zip(cells) {
        let rest = if text.starts_with('"') {
            text.strip_prefix(&format!("\"{}\"", cell.replace('"', "\"\"")))
        } else {
            text.strip_prefix(cell)
                .filter(|_| !cell.trim_start().starts_with('"'))
        };
        let rest = rest.ok_or_else(|| {
            at_line(
                line,
                format!(
                    "column {column} has an unclosed quote, or text or spaces outside its quotes"
                ),
            )
            .with_advice("Put quotes around the entire cell, and write a quote inside it as \"\".")
        })?;
        text = rest.get(1..).unwrap_or("");
    }
    Ok(())
}

struct Header {
    names: Vec<String>,
    /// Whether a space follows every delimiter, as in `id, name`. Cells are then trimmed, too.
    is_padded: bool,
    /// For errors.
    origin: String,
}

impl Header {
    fn new(cells: &[&str], origin: String) -> Result<Header, String> {
        let mut names: Vec<String> = cells.iter().map(|name| name.trim().to_string()).collect();
        while names.pop_if(|name| name.is_empty()).is_some() {}
        let mut seen = BTreeSet::new();
        if let Some(name) = names
            .iter()
            .find(|name| !name.is_empty() && !seen.insert(*name))
        {
            return Err(format!("{origin} has the column `{}` twice", visible(name)));
        }
        let is_padded = names.len() > 1
            && cells[1..names.len()]
                .iter()
                .all(|name| name.starts_with(' '));
        Ok(Header {
            names,
            is_padded,
            origin,
        })
    }

    fn object(&self, cells: &[&str]) -> Result<String, String> {
        let Header { names, origin, .. } = self;
        if cells.len() < names.len() {
            return Err(format!(
                "the row has only {} of the {} columns of {origin}",
                cells.len(),
                names.len()
            ));
        }
        if names.len() > 1
            && names
                .iter()
                .zip(cells)
                .all(|(name, cell)| name == cell.trim_start_matches('\u{feff}').trim())
        {
            return Err(format!("the row repeats {origin}"));
        }
        let mut fields = Vec::with_capacity(names.len());
        for (index, cell) in cells.iter().enumerate() {
            let cell = if self.is_padded { cell.trim() } else { cell };
            match names.get(index).filter(|name| !name.is_empty()) {
                Some(name) => fields.push(format!(
                    "{}:{}",
                    serde_json::json!(name),
                    serde_json::json!(cell)
                )),
                None if cell.trim().is_empty() => {}
                None => {
                    return Err(format!(
                        "column {} has a value, but no name in {origin}",
                        index + 1
                    ));
                }
            }
        }
        Ok(format!("{{{}}}", fields.join(",")))
    }
}
