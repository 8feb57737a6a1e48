//! `openapi.json`: the description of the API in `OpenAPI` 3.1, generated once from the route
//! tables of the router and the control plane.

use std::sync::OnceLock;

use bytes::Bytes;
use http::Method;
use ranch_router::routes::{Audience, Route};
use ranch_router::toolkit::describe::schema::Derived;
use ranch_router::toolkit::describe::{
    Description, IDEMPOTENCY_KEY, OBJECT, Parameter, ParameterLocation, Reply, SCROLL,
    TEXT_OR_JSON, header, reply,
};
use ranch_router::toolkit::response::{self, JSON, Response};
use ranch_router::toolkit::{BASE, Problem};
use utoipa::openapi::header::HeaderBuilder;
use utoipa::openapi::path::{OperationBuilder, ParameterBuilder, ParameterIn, PathItem};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::response::{ResponseBuilder, ResponsesBuilder};
use utoipa::openapi::schema::{ObjectBuilder, SchemaType};
use utoipa::openapi::security::{
    ApiKey, ApiKeyValue, HttpAuthScheme, HttpBuilder, SecurityRequirement, SecurityScheme,
};
use utoipa::openapi::{
    ComponentsBuilder, Content, ContentBuilder, HttpMethod, InfoBuilder, OpenApi, OpenApiBuilder,
    Paths, RefOr, Required, Schema,
};

use crate::admin::tenants::show::TenantInfo;

const UTF8_BYTES: &str = r#"{"type":"string","format":"binary","description":"Text in UTF-8."}"#;
const ABOUT: &str = "A replicated store of scrolls at phext coordinates, with SQ's API and a REST \
    API. All responses have `Cache-Control: no-store`. A write gets 400 if it has `If-Match`, \
    `If-None-Match` or `If-Unmodified-Since`, and its operation does not support the header. \
    Request bodies may have `Content-Encoding: gzip`, and other codings get 415. Responses honour \
    `Accept-Encoding: gzip`. Limits, hashes, ranges and `ETag` refer to the decoded bytes.";
const REFUSED: &str =
    "An error: a line of text, or a problem if the client or the endpoint uses JSON.";
const HASH: Parameter = header(
    "X-Ranch-Hash",
    "The XXH3-128 of the request body, even an empty one, as 32 hexadecimal digits. A body that \
     differs gets 422. Also asks for the hash of the response.",
);
const RESPONSE_HASH: &str = "The XXH3-128 of the response body, if the request has this header. \
    Streamed and large responses may lack it. A download has the stored hash of the whole version.";
/// The schemas that have a name in the description.
const COMPONENTS: [Derived; 4] = [
    Derived::of::<Problem>(),
    Derived::of::<TenantInfo>(),
    Derived::of::<ranch_api::keys::Key>(),
    Derived::of::<ranch_api::keys::AdminKey>(),
];
/// Names of the security schemes.
const SCHEMES: [&str; 2] = ["bearer", "header"];

pub const SHOW: Description = Description::new(
    "This description",
    &[],
    &[reply(200, &[("application/json", OBJECT)], "OpenAPI 3.1")],
);

/// One method of one route.
struct Operation<'a> {
    route: &'a Route,
    method: HttpMethod,
    /// The method's name in lower case.
    verb: String,
    description: &'a Description,
}

/// Responds with the document. Only the first call reads `routes`.
pub fn respond(routes: impl Iterator<Item = &'static Route>) -> Response {
    static DOCUMENT: OnceLock<Bytes> = OnceLock::new();
    // Serializing fails only for maps with non-string keys, and there are none.
    let generate = || serde_json::to_vec(&document(routes)).unwrap_or_default().into();
    response::of(JSON, DOCUMENT.get_or_init(generate).clone())
}

/// A route's listed operations. HEAD is implied by GET, and omitted.
fn operations(route: &Route) -> impl Iterator<Item = Operation<'_>> {
    let listed = route.endpoints.iter().filter(|endpoint| endpoint.description.is_listed());
    listed.flat_map(move |endpoint| {
        endpoint.methods.iter().filter_map(move |method| {
            let verb = method.as_str().to_lowercase();
            let method = match *method {
                Method::GET => HttpMethod::Get,
                Method::POST => HttpMethod::Post,
                Method::PUT => HttpMethod::Put,
                Method::PATCH => HttpMethod::Patch,
                Method::DELETE => HttpMethod::Delete,
                _ => return None,
            };
            Some(Operation { route, method, verb, description: endpoint.description })
        })
    })
}

fn document(routes: impl Iterator<Item = &'static Route>) -> OpenApi {
    let mut paths = Paths::new();
    for operation in routes.flat_map(operations) {
        let item = PathItem::new(operation.method.clone(), operation_of(&operation));
        paths.paths.entry(path(operation.route)).or_default().merge_operations(item);
    }
    let info = InfoBuilder::new()
        .title("Ranch")
        .version(env!("CARGO_PKG_VERSION"))
        .description(Some(ABOUT));
    let bearer = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).build();
    let header = ApiKey::Header(ApiKeyValue::new("X-SQ-API-Key"));
    let shared = COMPONENTS.map(|component| (component.name(), derived(component.definition())));
    let components = ComponentsBuilder::new()
        .schemas_from_iter(shared)
        .security_scheme(SCHEMES[0], SecurityScheme::Http(bearer))
        .security_scheme(SCHEMES[1], SecurityScheme::ApiKey(header));
    OpenApiBuilder::new()
        .info(info.build())
        .paths(paths)
        .components(Some(components.build()))
        .security(Some(SCHEMES.map(|name| SecurityRequirement::new(name, NO_SCOPES))))
        .build()
}

const NO_SCOPES: [&str; 0] = [];

/// A route's path in the syntax of `OpenAPI`, which has only one kind of argument.
fn path(route: &Route) -> String {
    route.path.replace(['*', '?'], "")
}

fn operation_of(operation: &Operation<'_>) -> utoipa::openapi::path::Operation {
    let Operation { route, method, verb, description } = operation;
    let path = path(route);
    let name = |character: char| if character.is_ascii_alphanumeric() { character } else { '_' };
    let id: String = path.trim_start_matches(BASE).trim_matches('/').chars().map(name).collect();
    let is_get = *method == HttpMethod::Get;
    let body = description.body.filter(|_| !is_get);
    let has_body = body.is_some() || description.json_body.is_some();
    let hash = description.has_hash.unwrap_or(has_body).then_some(&HASH);
    let is_admin_change = route.audience == Audience::Administrators && !is_get;
    let added = hash.into_iter().chain(is_admin_change.then_some(&IDEMPOTENCY_KEY));
    let mut built = OperationBuilder::new()
        .operation_id(Some(format!("{verb}_{id}")))
        .summary(Some(description.summary))
        .parameters(Some(description.parameters.iter().chain(added).map(parameter)));
    if let Some(body) = body {
        let required = if body.required { Required::True } else { Required::False };
        let content = ContentBuilder::new().schema(Some(schema(body.schema))).build();
        let mut described = RequestBodyBuilder::new().content(body.content_type, content);
        if body.content_type == SCROLL.content_type {
            // Some client generators omit operations whose only body is text. Others take the first
            // form, in alphabetical order, and treat a string for a binary body as a file name.
            let any = ContentBuilder::new().schema(Some(schema(body.schema))).build();
            let bytes = ContentBuilder::new().schema(Some(schema(UTF8_BYTES))).build();
            described = described.content("*/*", any).content("application/octet-stream", bytes);
        }
        built = built.request_body(Some(described.required(Some(required)).build()));
    }
    if let Some(body) = description.json_body {
        let described = RequestBodyBuilder::new().content("application/json", json_content(body));
        built = built.request_body(Some(described.required(Some(Required::True)).build()));
    }
    if !route.audience.needs_key() {
        built = built.security(SecurityRequirement::default());
    }
    let mut responses = ResponsesBuilder::new();
    for reply in description.answers {
        let mut response = response(reply);
        if hash.is_some() && matches!(reply.status, 200 | 206) {
            let described = HeaderBuilder::new().description(Some(RESPONSE_HASH));
            response = response.header(HASH.name, described.build());
        }
        responses = responses.response(reply.status.to_string(), response.build());
    }
    let problem = RefOr::Ref(utoipa::openapi::Ref::from_schema_name("Problem"));
    let plain = ContentBuilder::new().schema(Some(schema(TEXT_OR_JSON)));
    let refused = ResponseBuilder::new()
        .description(REFUSED)
        .content("text/plain", plain.build())
        .content("application/problem+json", ContentBuilder::new().schema(Some(problem)).build());
    built.responses(responses.response("default", refused.build()).build()).build()
}

fn parameter(parameter: &Parameter) -> utoipa::openapi::path::Parameter {
    let (place, required) = match parameter.place {
        ParameterLocation::Query => (ParameterIn::Query, Required::False),
        ParameterLocation::Path => (ParameterIn::Path, Required::True),
        ParameterLocation::Header => (ParameterIn::Header, Required::False),
    };
    ParameterBuilder::new()
        .name(parameter.name)
        .parameter_in(place)
        .required(required)
        .description(Some(parameter.about))
        .schema(Some(schema(parameter.schema)))
        .build()
}

/// Generated clients ask for JSON if a response has that form, but decode it by the first schema.
fn response(reply: &Reply) -> ResponseBuilder {
    let written = reply.content.iter().map(|(content_type, form)| {
        (*content_type, ContentBuilder::new().schema(Some(schema(form))).build())
    });
    let mut forms: Vec<_> = written.collect();
    if let Some(json) = reply.json {
        let admits_json = reply.content.iter().any(|(_, form)| *form == TEXT_OR_JSON);
        forms.insert(usize::from(admits_json), ("application/json", json_content(json)));
    }
    let built = ResponseBuilder::new().description(reply.about);
    forms.into_iter().fold(built, |built, (content_type, form)| built.content(content_type, form))
}

fn json_content(json: Derived) -> Content {
    ContentBuilder::new().schema(Some(derived(json.usage()))).build()
}

/// Converts a derived schema. This cannot fail at run time, because the tests convert all of them.
fn derived(schema: serde_json::Value) -> RefOr<Schema> {
    serde_json::from_value(schema).unwrap_or_default()
}

/// Parses a description's schema. This cannot fail at run time, because the tests parse all of
/// them.
fn schema(text: &str) -> RefOr<Schema> {
    if text == TEXT_OR_JSON {
        return ObjectBuilder::new().schema_type(SchemaType::AnyValue).into();
    }
    serde_json::from_str(text).unwrap_or_default()
}

#[cfg(test)]
mod tests;
