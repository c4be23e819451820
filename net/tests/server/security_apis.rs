//! Tests the SCRAM credential APIs, and the ACL APIs with authorization disabled.

use crate::support::*;
use millrace_wire::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use millrace_wire::create_acls::{AclCreation, CreateAclsRequest};
use millrace_wire::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use millrace_wire::describe_acls::DescribeAclsRequest;
use millrace_wire::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, UserName,
};
use millrace_wire::{ErrorCode, Hidden};

#[test]
fn acl_apis_respond_as_without_an_authorizer() {
    let disabled = ErrorCode::SecurityDisabled.code();
    with_broker(|mut client| async move {
        for version in 1..=3 {
            let described = client.call(&DescribeAclsRequest::default(), version).await;
            assert_eq!((described.error_code, disabled), (54, 54));
            let create = CreateAclsRequest {
                creations: vec![AclCreation::default(); 2],
            };
            let created = client.call(&create, version).await.results;
            assert_eq!(created.len(), 2);
            assert!(created.iter().all(|result| result.error_code == disabled));
            let delete = DeleteAclsRequest {
                filters: vec![DeleteAclsFilter::default()],
            };
            let deleted = client.call(&delete, version).await.filter_results;
            assert_eq!(deleted[0].error_code, disabled);
            assert!(deleted[0].matching_acls.is_empty());
        }
    });
}

fn set(name: &'static str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion {
        name: name.into(),
        mechanism,
        iterations,
        salt: "salt".into(),
        salted_password: Hidden("salted".into()),
    }
}

async fn altered(
    client: &mut Client,
    request: AlterUserScramCredentialsRequest,
) -> Vec<(String, i16)> {
    let results = client.call(&request, 0).await.results;
    let codes = results
        .iter()
        .map(|one| (one.user.to_string(), one.error_code));
    codes.collect()
}

#[test]
fn scram_users_are_created_described_and_deleted() {
    with_broker(|mut client| async move {
        let users = |names: &[&'static str]| DescribeUserScramCredentialsRequest {
            users: Some(
                names
                    .iter()
                    .map(|n| UserName { name: (*n).into() })
                    .collect(),
            ),
        };
        let make = AlterUserScramCredentialsRequest {
            upsertions: vec![
                set("a", 2, 4096),
                set("b", 1, 4095),
                set("c", 3, 4096),
                set("d", 1, 16385),
                set("e", 1, 4096),
                set("e", 2, 4096),
            ],
            ..Default::default()
        };
        let codes = altered(&mut client, make).await;
        let expected = [("a", 0), ("b", 93), ("c", 33), ("d", 93), ("e", 92)];
        assert_eq!(codes, expected.map(|(user, code)| (user.to_string(), code)));
        let all = DescribeUserScramCredentialsRequest { users: None };
        for everybody in [all, users(&[])] {
            let described = client.call(&everybody, 0).await;
            let names: Vec<&str> = described.results.iter().map(|one| &*one.user).collect();
            assert_eq!((described.error_code, names), (0, vec!["a"]));
            let info = &described.results[0].credential_infos[0];
            assert_eq!((info.mechanism, info.iterations), (2, 4096));
        }
        let described = client.call(&users(&["a", "b", "c", "c"]), 0).await;
        let codes = described.results.iter().map(|r| (&*r.user, r.error_code));
        assert_eq!(codes.collect::<Vec<_>>(), [("a", 0), ("b", 91), ("c", 92)]);

        let delete = |name: &'static str, mechanism| AlterUserScramCredentialsRequest {
            deletions: vec![ScramCredentialDeletion {
                name: name.into(),
                mechanism,
            }],
            ..Default::default()
        };
        assert_eq!(altered(&mut client, delete("a", 1)).await[0].1, 91);
        assert_eq!(altered(&mut client, delete("a", 2)).await[0].1, 0);
        assert_eq!(altered(&mut client, delete("a", 2)).await[0].1, 91);
        let nobody = client.call(&users(&[]), 0).await;
        assert!(nobody.results.is_empty());
    });
}
