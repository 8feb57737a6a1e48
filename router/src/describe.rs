//! Endpoint descriptions. Each is defined next to its handler, and named in the route table.
//! `openapi.json` is generated from them, and they decide which query parameters are known.

pub(crate) mod schema;

use utoipa::ToSchema;

use crate::describe::schema::Derived;
use crate::forwarding::ApiError;

/// The parameters, body and responses of an endpoint.
pub struct Description {
    pub summary: &'static str,
    /// Parameters, including the arguments in the path.
    pub parameters: &'static [Parameter],
    /// Not sent with GET.
    pub body: Option<Body>,
    /// The schema of a JSON body.
    pub json_body: Option<Derived>,
    /// Successful responses.
    pub answers: &'static [Reply],
    /// Whether to describe `X-Ranch-Hash`. If `None`, requests with a body have it.
    pub has_hash: Option<bool>,
    pub mistake: Option<Mistake>,
}

/// An unknown parameter, and an error that is more helpful than the usual one.
pub type Mistake = (&'static str, fn() -> ApiError);

/// Where a parameter is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterLocation {
    Query,
    Path,
    Header,
}

#[derive(Clone, Copy, Debug)]
pub struct Parameter {
    pub name: &'static str,
    pub place: ParameterLocation,
    /// A JSON schema.
    pub schema: &'static str,
    pub about: &'static str,
}

/// The body of a request, unless it is JSON.
#[derive(Clone, Copy, Debug)]
pub struct Body {
    /// A scroll can have any content type.
    pub content_type: &'static str,
    /// A JSON schema.
    pub schema: &'static str,
    pub required: bool,
}

/// A response.
#[derive(Clone, Copy, Debug)]
pub struct Reply {
    pub status: u16,
    /// Content types other than JSON, with their schemas.
    pub content: &'static [(&'static str, &'static str)],
    /// The schema of a response in JSON.
    pub json: Option<Derived>,
    pub about: &'static str,
}

pub const STRING: &str = r#"{"type":"string"}"#;
pub const NUMBER: &str = r#"{"type":"integer","minimum":0}"#;
pub const BINARY: &str = r#"{"type":"string","format":"binary"}"#;
/// JSON whose members depend on the request.
pub const OBJECT: &str = r#"{"type":"object"}"#;
/// The text of a response that is JSON for other requests. Generated clients decode every form
/// of a response by the first schema, so this one admits both.
pub const TEXT_OR_JSON: &str = "{}";
pub const FLAG: &str = r#"{"type":"boolean"}"#;
const COORDINATE: &str = r#"{"type":"string","examples":["1.1.1/1.1.1/1.1.1","notes/todo"]}"#;
const CONSISTENCY: &str = r#"{"type": "string", "enum":["linearizable","stale"]}"#;

pub const fn query(name: &'static str, schema: &'static str, about: &'static str) -> Parameter {
    Parameter { name, place: ParameterLocation::Query, schema, about }
}

pub const fn argument(name: &'static str, schema: &'static str, about: &'static str) -> Parameter {
    Parameter { name, place: ParameterLocation::Path, schema, about }
}

pub const fn header(name: &'static str, about: &'static str) -> Parameter {
    Parameter { name, place: ParameterLocation::Header, schema: STRING, about }
}

/// The phext.
pub const P: Parameter = query("p", STRING, "The phext; the tenant's default phext if absent.");
/// The coordinate.
pub const C: Parameter = query("c", COORDINATE, "The coordinate; the origin if absent.");
/// The coordinate, as an argument in the path.
pub const AT: Parameter = argument("c", COORDINATE, "The coordinate.");
/// The text, if there is no body.
pub const S: Parameter = query("s", STRING, "The text, if there is no body.");
/// How fresh a read must be.
pub const STALE: Parameter =
    query("consistency", CONSISTENCY, "`stale` may be answered by any replica.");
/// For a list that is text by default. Many generated clients send `Accept` only as a parameter.
pub const ACCEPT_JSON: Parameter = Parameter {
    schema: r#"{"type":"string","default":"application/json"}"#,
    ..header("Accept", "Send `application/json` for JSON. Without this header, the list is text.")
};
/// Prevents a retry from being applied twice.
pub const IDEMPOTENCY_KEY: Parameter =
    header("Idempotency-Key", "Makes a retry of this write apply once.");
/// The revision that the scroll must have.
pub const IF_MATCH: Parameter =
    header("If-Match", "Revisions of which the scroll must have one, or `*`: it must exist.");
/// For a read, the revision that the client has. For a write, `*`.
pub const IF_NONE_MATCH: Parameter = header(
    "If-None-Match",
    "For a read, revisions that get 304. For a write, `*`: it must be absent.",
);
/// For a read, the date of the version that the client has.
pub const IF_MODIFIED_SINCE: Parameter =
    header("If-Modified-Since", "Respond with 304 unless the scroll has changed since this date.");
/// For a read, the date of the version that the client expects. Writes reject it.
pub const IF_UNMODIFIED_SINCE: Parameter =
    header("If-Unmodified-Since", "Respond with 412 if the scroll has changed since this date.");

/// A scroll, with any content type.
pub const SCROLL: Body = Body { content_type: "text/plain", schema: STRING, required: false };

/// Bytes that the endpoint interprets.
pub const BINARY_BODY: Body =
    Body { content_type: "application/octet-stream", schema: BINARY, required: true };

/// For an endpoint that its own protocol describes. `openapi.json` omits it.
pub const UNLISTED: Description = Description::new("", &[], &[]);

/// A response that is the JSON of `T`.
pub const fn json<T: ToSchema>(status: u16, about: &'static str) -> Reply {
    reply(status, &[], about).or_json::<T>()
}

pub const fn text(about: &'static str) -> Reply {
    reply(200, &[("text/plain", STRING)], about)
}

/// A response that is text, unless a parameter makes it the JSON of `T`.
pub const fn text_or_json<T: ToSchema>(about: &'static str) -> Reply {
    reply(200, &[("text/plain", TEXT_OR_JSON)], about).or_json::<T>()
}

pub const fn reply(
    status: u16,
    content: &'static [(&'static str, &'static str)],
    about: &'static str,
) -> Reply {
    Reply { status, content, json: None, about }
}

impl Reply {
    /// Adds the JSON of `T` as another form of this response.
    #[must_use]
    pub const fn or_json<T: ToSchema>(self) -> Self {
        Self { json: Some(Derived::of::<T>()), ..self }
    }
}

impl Description {
    pub const fn new(
        summary: &'static str,
        parameters: &'static [Parameter],
        answers: &'static [Reply],
    ) -> Self {
        Self {
            summary,
            parameters,
            body: None,
            json_body: None,
            answers,
            has_hash: None,
            mistake: None,
        }
    }

    /// Whether this differs from [`UNLISTED`].
    pub fn is_listed(&self) -> bool {
        !self.summary.is_empty()
    }

    /// Names of the query parameters.
    pub fn in_query(&self) -> impl Iterator<Item = &'static str> {
        let parameters = self.parameters.iter();
        parameters.filter(|known| known.place == ParameterLocation::Query).map(|known| known.name)
    }

    #[must_use]
    pub const fn with_body(mut self, body: Body) -> Self {
        self.body = Some(body);
        self
    }

    /// Adds a required body that is the JSON of `T`.
    #[must_use]
    pub const fn with_json<T: ToSchema>(mut self) -> Self {
        self.json_body = Some(Derived::of::<T>());
        self
    }

    /// For a download, whose response has a hash although its request has no body.
    #[must_use]
    pub const fn with_hash(mut self) -> Self {
        self.has_hash = Some(true);
        self
    }

    /// For a body that a later request checks.
    #[must_use]
    pub const fn without_hash(mut self) -> Self {
        self.has_hash = Some(false);
        self
    }

    #[must_use]
    pub const fn with_mistake(mut self, parameter: &'static str, error: fn() -> ApiError) -> Self {
        self.mistake = Some((parameter, error));
        self
    }
}
