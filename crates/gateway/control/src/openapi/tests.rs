//! The descriptions agree with their routes, and the document is valid.

use super::*;
use crate::routes;

fn all_operations() -> impl Iterator<Item = Operation<'static>> {
    routes::all().flat_map(operations)
}

#[test]
fn only_mcp_and_oauth_are_unlisted() {
    for route in routes::all() {
        let has_protocol = matches!(route.audience, Audience::Agents | Audience::Oauth(_));
        for endpoint in route.endpoints {
            assert_eq!(endpoint.description.is_listed(), !has_protocol, "{}", route.path);
        }
    }
}

#[test]
fn path_arguments_are_described_and_schemas_are_valid() {
    for Operation { route, description, .. } in all_operations() {
        let path = path(route);
        let given: Vec<_> =
            path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}')).collect();
        let told = description.parameters.iter().filter(|p| p.place == ParameterLocation::Path);
        assert_eq!(told.map(|p| p.name).collect::<Vec<_>>(), given, "{}", route.path);
        let bodies = description.body.iter().map(|body| body.schema);
        let answers = description.answers.iter().flat_map(|reply| reply.content).map(|(_, s)| *s);
        let parameters = description.parameters.iter().map(|parameter| parameter.schema);
        for text in bodies.chain(answers).chain(parameters).filter(|it| *it != TEXT_OR_JSON) {
            assert!(serde_json::from_str::<RefOr<Schema>>(text).is_ok(), "{text}");
        }
    }
}

/// Operations whose JSON has no type: its members depend on the request, or it is recursive.
const UNTYPED: [&str; 3] = ["/api/v2/toc", "/api/v2/markdown", "/api/v2/openapi.json"];

#[test]
fn schemas_of_json_are_derived_and_complete() {
    let mut schemas = COMPONENTS.map(|component| component.definition()).to_vec();
    for Operation { route, description, .. } in all_operations() {
        let replies = description.answers.iter();
        let written = replies.clone().flat_map(|reply| reply.content).map(|(name, _)| *name);
        let mut written = written.chain(description.body.map(|body| body.content_type));
        let is_derived = written.all(|content_type| content_type != "application/json");
        assert!(is_derived || UNTYPED.contains(&route.path), "{}", route.path);
        let all = replies.filter_map(|reply| reply.json).chain(description.json_body);
        schemas.extend(all.map(|json| json.usage()));
    }
    for schema in schemas {
        assert!(serde_json::from_value::<RefOr<Schema>>(schema.clone()).is_ok(), "{schema}");
        for reference in schema.to_string().split("#/components/schemas/").skip(1) {
            let name = reference.split('"').next().unwrap();
            assert!(COMPONENTS.iter().any(|component| component.name() == name), "{name}");
        }
    }
}

#[test]
fn the_document_is_openapi_3_1() {
    let document = serde_json::json!(document(routes::all()));
    assert_eq!(document["openapi"], "3.1.0");
    assert!(document["paths"]["/api/v2/select"]["get"]["responses"]["200"].is_object());
    assert_eq!(document["paths"]["/health"]["get"]["security"], serde_json::json!([{}]));
}

#[test]
fn transfers_describe_their_hash() {
    let document = serde_json::json!(document(routes::all()));
    for (method, path, has_hash) in [
        ("put", "write/{c}", true),
        ("post", "batch", true),
        ("get", "read/{c}", true),
        ("get", "files/{c}", true),
        ("put", "uploads/{c}", false),
        ("get", "watch", false),
        ("post", "insert", true),
        ("get", "insert", false),
    ] {
        let described = &document["paths"][format!("{BASE}{path}")][method];
        let parameters = described["parameters"].as_array().unwrap();
        assert_eq!(parameters.iter().any(|it| it["name"] == HASH.name), has_hash, "{path}");
        let header = &described["responses"]["200"]["headers"][HASH.name];
        assert_eq!(header["schema"]["type"] == "string", has_hash, "{path}");
    }
}
