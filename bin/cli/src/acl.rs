//! `millrace acl`: lists, adds and removes ACLs, and prints each change.

use crate::table::table;
use millrace_client::{ClientError, Cluster};
use millrace_common::command::bootstrap::Bootstrap;
use millrace_common::command::output::{Output, json_lines};
use millrace_common::failure::Failure;
use millrace_common::model::AclBinding;
use millrace_common::validation::acl::{NewAcl, Spelling, check_pattern, principal};
use millrace_meta::access::acls::CLUSTER_NAME;
use millrace_meta::access::codes::{
    self, operation_code, pattern_code, permission_code, resource_code,
};
use millrace_meta::access::{Operation, Pattern, Resource};
use millrace_net::acl_codes;
use millrace_wire::Str;
use millrace_wire::create_acls::{AclCreation, CreateAclsRequest};
use millrace_wire::delete_acls::DeleteAclsRequest;
use millrace_wire::describe_acls::{DescribeAclsRequest, DescribeAclsResponse};
use serde_json::json;
use std::io::{self, Write};

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List ACLs
    List(List),
    /// Add ACLs
    Add(Add),
    /// Remove ACLs
    Remove(Remove),
}

/// The resource that an ACL applies to.
#[derive(clap::Args)]
#[group(multiple = false)]
struct ResourceArgs {
    /// Topic name, or * for all topics
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Consumer group or share group name, or * for all groups
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Transactional ID, or * for all
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// The cluster resource
    #[arg(long)]
    cluster: bool,
}

impl ResourceArgs {
    fn resource(self) -> Option<(Resource, String)> {
        let topic = self.topic.map(|name| (Resource::Topic, name));
        let group = self.group.map(|name| (Resource::Group, name));
        let id = self.transactional_id;
        let id = id.map(|name| (Resource::TransactionalId, name));
        let cluster = (Resource::Cluster, CLUSTER_NAME.to_string());
        topic.or(group).or(id).or(self.cluster.then_some(cluster))
    }
}

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
                  millrace acl list\n  \
                  millrace acl list --topic orders\n\n\
                  For a topic, group or transactional ID, matching prefixed and wildcard (*) ACLs are listed too.")]
struct List {
    #[command(flatten)]
    about: ResourceArgs,
    /// List only the ACLs of this principal
    #[arg(long = "for", value_name = "NAME")]
    principal: Option<String>,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
                  millrace acl add billing --topic orders --operation read\n  \
                  millrace acl add billing --group billing --operation read\n  \
                  millrace acl add app --topic app- --prefix --operation read --operation write\n  \
                  millrace acl add '*' --topic audit --operation delete --refuse\n\n\
                  A deny ACL (--refuse) overrides every allow ACL. Allowing read, write, delete or alter implies \
                  describe.")]
struct Add {
    /// Principal: a user name, or * for all users
    #[arg(value_name = "USER")]
    principal: String,
    #[command(flatten)]
    about: ResourceArgs,
    /// Match the resource name as a prefix
    #[arg(long, conflicts_with = "cluster")]
    prefix: bool,
    /// Operation to allow or deny (repeatable)
    #[arg(long, short, required = true, value_name = "OPERATION", value_parser = operation)]
    operation: Vec<Operation>,
    /// Apply only to this client address, or to a CIDR range such as 10.0.0.0/8
    #[arg(long, value_name = "ADDRESS", default_value = "*")]
    host: String,
    /// Deny the operations instead of allowing them
    #[arg(long, visible_alias = "deny")]
    refuse: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  millrace acl remove billing --topic orders\n  \
    millrace acl remove app --topic app- --prefix --operation write"
)]
struct Remove {
    /// Principal, as shown by `millrace acl list`
    #[arg(value_name = "USER")]
    principal: String,
    #[command(flatten)]
    about: ResourceArgs,
    /// Remove prefixed ACLs instead of literal ones
    #[arg(long, conflicts_with = "cluster")]
    prefix: bool,
    /// Remove only the ACLs for this operation (repeatable)
    #[arg(long, short, value_name = "OPERATION", value_parser = operation)]
    operation: Vec<Operation>,
    /// Remove only the ACLs for this address or CIDR range
    #[arg(long, value_name = "ADDRESS")]
    host: Option<String>,
    /// Remove only deny ACLs
    #[arg(long, visible_alias = "deny")]
    refuse: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

fn operations() -> impl Iterator<Item = Operation> {
    (0..=i8::MAX).filter_map(codes::operation)
}

/// The word for an operation: `describe-configs`.
fn word(operation: Operation) -> String {
    let mut word = String::new();
    for c in format!("{operation:?}").chars() {
        if c.is_ascii_uppercase() && !word.is_empty() {
            word.push('-');
        }
        word.push(c.to_ascii_lowercase());
    }
    word
}

/// Also accepts Kafka's spellings: `DescribeConfigs` and `DESCRIBE_CONFIGS`.
fn operation(text: &str) -> Result<Operation, String> {
    let letters = text.replace(['-', '_'], "");
    let found = operations().find(|one| format!("{one:?}").eq_ignore_ascii_case(&letters));
    found.ok_or_else(|| {
        let words = Vec::from_iter(operations().map(word)).join(", ");
        format!("expected one of {words}")
    })
}

fn text(text: impl Into<String>) -> Str {
    Str::from(text.into())
}

pub fn run(args: Args) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    match args.command {
        Command::List(list) => run_list(list, &mut out),
        Command::Add(add) => run_add(add, &mut out),
        Command::Remove(remove) => run_remove(remove, &mut out),
    }
}

/// A filter for everything.
pub fn all() -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: acl_codes::ANY,
        pattern_type_filter: acl_codes::ANY,
        operation: acl_codes::ANY,
        permission_type: acl_codes::ANY,
        ..DescribeAclsRequest::default()
    }
}

/// The ACLs that match `filter`. An error calls them `what`.
pub fn describe(
    cluster: &mut Cluster,
    filter: &DescribeAclsRequest,
    what: &str,
) -> Result<DescribeAclsResponse, ClientError> {
    cluster.retry(|cluster| {
        let answer = cluster.call_any(filter)?;
        let why = answer.error_message.as_deref();
        ClientError::check(|| what.to_string(), answer.error_code, why)?;
        Ok(answer)
    })
}

/// An ACL from its codes in a request or response.
fn binding(
    resource: (i8, &str, i8),
    principal: &str,
    host: &str,
    operation: i8,
    permission: i8,
) -> AclBinding {
    let (kind, name, pattern) = resource;
    let known = |name: serde_json::Value| name.as_str().unwrap_or("unknown").to_string();
    let permission =
        codes::permission(permission).map(|allows| if allows { "allow" } else { "deny" });
    AclBinding {
        principal: principal.to_string(),
        host: host.to_string(),
        permission: known(json!(permission)),
        operation: known(json!(codes::operation(operation))),
        resource_type: known(json!(codes::resource(kind))),
        pattern_type: known(json!(codes::pattern(pattern))),
        resource_name: name.to_string(),
    }
}

fn print(out: &mut impl Write, output: Output, acls: Vec<AclBinding>) -> io::Result<()> {
    if output.json {
        return json_lines(out, acls);
    }
    let cell = |name: &str| match name {
        "literal" => "name".to_string(),
        "prefixed" => "prefix".to_string(),
        other => other.replace('_', "-"),
    };
    let row = |acl: AclBinding| {
        let user = acl
            .principal
            .strip_prefix("User:")
            .unwrap_or(&acl.principal);
        vec![
            user.to_string(),
            acl.host,
            cell(&acl.permission),
            cell(&acl.operation),
            cell(&acl.resource_type),
            cell(&acl.pattern_type),
            acl.resource_name,
        ]
    };
    table(out, &HEAD, acls.into_iter().map(row).collect())
}

const HEAD: [&str; 7] = [
    "USER",
    "HOST",
    "PERMISSION",
    "OPERATION",
    "RESOURCE",
    "PATTERN",
    "NAME",
];

fn run_list(args: List, out: &mut impl Write) -> Result<(), Failure> {
    let mut filter = all();
    if let Some((resource, name)) = args.about.resource() {
        filter.resource_type_filter = resource_code(resource);
        filter.resource_name_filter = Some(text(name));
        filter.pattern_type_filter = acl_codes::MATCH;
    }
    filter.principal_filter = args.principal.map(|user| text(principal(&user)));
    let mut cluster = args.bootstrap.cluster()?;
    let answer = describe(&mut cluster, &filter, "the ACLs")?;
    let mut rows = Vec::new();
    for of in &answer.resources {
        let resource = (of.resource_type, &*of.resource_name, of.pattern_type);
        if let Some(resource) = codes::resource(of.resource_type) {
            let is_prefix = of.pattern_type == pattern(true);
            // Other tools, and earlier releases, add such ACLs without a word.
            if let Err(problem) =
                check_pattern(resource, &of.resource_name, is_prefix, Spelling::Flags)
            {
                eprintln!("millrace: warning: an ACL has no effect: {problem}");
            }
        }
        let rules = of.acls.iter();
        rows.extend(rules.map(|rule| {
            binding(
                resource,
                &rule.principal,
                &rule.host,
                rule.operation,
                rule.permission_type,
            )
        }));
    }
    print(out, args.output, rows).map_err(Failure::output)
}

/// What a command that changes rules has to name.
fn named(about: ResourceArgs) -> Result<(Resource, String), Failure> {
    about.resource().ok_or_else(|| {
        Failure::new("an ACL needs a resource: a topic, a group, a transactional ID or the cluster")
            .with_advice("Specify --topic, --group, --transactional-id or --cluster.")
    })
}

fn pattern(prefix: bool) -> i8 {
    pattern_code(if prefix {
        Pattern::Prefixed
    } else {
        Pattern::Literal
    })
}

fn run_add(args: Add, out: &mut impl Write) -> Result<(), Failure> {
    let (resource, name) = named(args.about)?;
    let user = principal(&args.principal);
    let new = NewAcl {
        principal: &user,
        host: &args.host,
        resource,
        name: &name,
        is_prefix: args.prefix,
        operations: &args.operation,
        allows: !args.refuse,
    };
    for warning in new.check(Spelling::Flags)? {
        eprintln!("millrace: warning: {warning}");
    }
    let rule = |operation: &Operation| AclCreation {
        resource_type: resource_code(resource),
        resource_name: text(name.clone()),
        resource_pattern_type: pattern(args.prefix),
        principal: text(user.clone()),
        host: text(args.host.clone()),
        operation: operation_code(*operation),
        permission_type: permission_code(!args.refuse),
    };
    let request = CreateAclsRequest {
        creations: args.operation.iter().map(rule).collect(),
    };
    let mut cluster = args.bootstrap.cluster()?;
    // A rule that is there already is no error, so another try does no harm.
    cluster.retry(|cluster| {
        let answer = cluster.call_controller(&request)?;
        answer.results.into_iter().try_for_each(|result| {
            let why = result.error_message.as_deref();
            ClientError::check(|| "the ACL".to_string(), result.error_code, why)
        })
    })?;
    let rows = request.creations.iter().map(|rule| {
        let resource = (
            rule.resource_type,
            &*rule.resource_name,
            rule.resource_pattern_type,
        );
        binding(
            resource,
            &rule.principal,
            &rule.host,
            rule.operation,
            rule.permission_type,
        )
    });
    print(out, args.output, rows.collect()).map_err(Failure::output)
}

fn run_remove(args: Remove, out: &mut impl Write) -> Result<(), Failure> {
    let (resource, name) = named(args.about)?;
    let of = |operation: i8| DescribeAclsRequest {
        resource_type_filter: resource_code(resource),
        resource_name_filter: Some(text(name.clone())),
        pattern_type_filter: pattern(args.prefix),
        principal_filter: Some(text(principal(&args.principal))),
        host_filter: args.host.clone().map(text),
        permission_type: if args.refuse {
            permission_code(false)
        } else {
            acl_codes::ANY
        },
        operation,
    };
    let filters = match args.operation.as_slice() {
        [] => vec![of(acl_codes::ANY)],
        some => some.iter().map(|one| of(operation_code(*one))).collect(),
    };
    let mut cluster = args.bootstrap.cluster()?;
    let request = DeleteAclsRequest { filters };
    let (mut rows, mut attempts) = (Vec::new(), 0);
    cluster.retry(|cluster| {
        attempts += 1;
        for result in cluster.call_controller(&request)?.filter_results {
            let why = result.error_message.as_deref();
            ClientError::check(|| "the ACLs".to_string(), result.error_code, why)?;
            rows.extend(result.matching_acls.iter().map(|rule| {
                let resource = (rule.resource_type, &*rule.resource_name, rule.pattern_type);
                binding(
                    resource,
                    &rule.principal,
                    &rule.host,
                    rule.operation,
                    rule.permission_type,
                )
            }));
        }
        Ok(())
    })?;
    if attempts > 1 {
        eprintln!(
            "millrace: note: no matching ACL is left; any that an unconfirmed attempt removed are not listed"
        );
    } else if rows.is_empty() {
        return Err(Failure::new("no matching ACL exists").with_advice("See `millrace acl list`."));
    }
    print(out, args.output, rows).map_err(Failure::output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_words_with_dashes() {
        assert_eq!(
            operation("describe-configs"),
            Ok(Operation::DescribeConfigs)
        );
        for spelling in ["AlterConfigs", "ALTER_CONFIGS"] {
            assert_eq!(operation(spelling), Ok(Operation::AlterConfigs));
        }
        assert!(operation("consume").unwrap_err().contains("read, write"));
        for one in operations() {
            assert_eq!(operation(&word(one)), Ok(one));
        }
    }
}
