//! Parses a schema together with the schemas that it references.

use super::records::{Content, Reference};
use super::subject::qualify;
use super::{Code, Result, State, Version};
use millrace_schema::Schema;
use millrace_schema::types::{CLOSURE_BYTES_MAX, Dependency, REFERENCES_MAX};
use std::collections::BTreeSet;

/// The transitive references of a schema.
pub(super) struct Closure<'a> {
    state: &'a State,
    /// The first reference of a name wins. This also ends the cycles that an imported log may have.
    names: BTreeSet<&'a str>,
    pub dependencies: Vec<Dependency>,
    pub bytes: usize,
}

pub(super) fn referenced<'a>(
    state: &'a State,
    context: &str,
    reference: &Reference,
    with_deleted: bool,
) -> Result<&'a Version> {
    let Reference {
        name,
        subject,
        version,
    } = reference;
    let missing = |error| {
        Code::InvalidSchema.with(format!("The reference '{name}' needs version {version} of subject '{subject}': {error} Register that first"))
    };
    Ok(state
        .version(&qualify(context, subject), *version, with_deleted)
        .map_err(missing)?)
}

impl<'a> Closure<'a> {
    pub fn of(state: &'a State, context: &str, content: &'a Content) -> Result<Closure<'a>> {
        let mut closure = Closure {
            state,
            names: BTreeSet::new(),
            dependencies: Vec::new(),
            bytes: content.schema.len(),
        };
        closure.add(context, content)?;
        Ok(closure)
    }

    fn add(&mut self, context: &str, content: &'a Content) -> Result<()> {
        for reference in &content.references {
            if !self.names.insert(&reference.name) {
                continue;
            }
            let version = referenced(self.state, context, reference, true)?;
            if version.content.schema_type != content.schema_type {
                let (theirs, ours) = (
                    version.content.schema_type.name(),
                    content.schema_type.name(),
                );
                return Err(Code::InvalidSchema.with(format!(
                    "The reference '{}' has the schemaType {theirs}, not {ours}",
                    reference.name
                )));
            }
            self.bytes += version.content.schema.len();
            if self.names.len() > REFERENCES_MAX || self.bytes > CLOSURE_BYTES_MAX {
                return Err(Code::TooLarge.with(format!(
                    "A schema may reference at most {REFERENCES_MAX} others, directly or not, with {CLOSURE_BYTES_MAX} bytes in all"
                )));
            }
            self.add(version.context(), &version.content)?;
            self.dependencies.push(Dependency {
                name: reference.name.clone(),
                text: version.content.schema.as_str().into(),
            });
        }
        Ok(())
    }
}

impl Version {
    pub(super) fn parse(&self, state: &State) -> Result<Schema> {
        let closure = Closure::of(state, self.context(), &self.content)?;
        let parsed = self
            .content
            .schema_type
            .parse(&self.content.schema, &closure.dependencies);
        parsed.map_err(|error| {
            Code::InvalidSchema.with(format!(
                "The stored schema with ID {} cannot be parsed: {error}",
                self.id
            ))
        })
    }
}
