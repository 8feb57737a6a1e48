//! JSON schemas that are derived from the types of requests and responses.
//!
//! Client generators name their classes after components and inline schemas, and many do not
//! support `oneOf`. So the schemas from utoipa are rewritten: only [`COMPONENTS`] stay references,
//! and alternatives become one schema where that is possible.

use serde_json::{Map, Value, json};
use utoipa::ToSchema;
use utoipa::openapi::{RefOr, Schema};

/// The schemas that have a name in the description.
const COMPONENTS: [&str; 4] = ["Problem", "Tenant", "Key", "AdminKey"];
const REFERENCE_PREFIX: &str = "#/components/schemas/";

type Definitions = Vec<(String, RefOr<Schema>)>;

/// The schema of a type.
#[derive(Clone, Copy, Debug)]
pub struct Derived {
    name: fn() -> std::borrow::Cow<'static, str>,
    schema: fn() -> RefOr<Schema>,
    /// Collects the schemas of the types that this one contains.
    definitions: fn(&mut Definitions),
}

impl Derived {
    pub const fn of<T: ToSchema>() -> Self {
        Self { name: T::name, schema: T::schema, definitions: T::schemas }
    }

    pub fn name(&self) -> String {
        (self.name)().into_owned()
    }

    /// The schema, or a reference if it is a component.
    pub fn usage(&self) -> Value {
        if is_component(&self.name()) {
            return json!({"$ref": format!("{REFERENCE_PREFIX}{}", self.name())});
        }
        self.definition()
    }

    pub fn definition(&self) -> Value {
        let mut definitions = Definitions::new();
        (self.definitions)(&mut definitions);
        let mut schema = json!((self.schema)());
        rewrite(&mut schema, &definitions);
        schema
    }
}

/// The schema of a string with one of these values, for `#[schema(schema_with = …)]`.
pub fn one_of(values: &[&str]) -> utoipa::openapi::Object {
    let string = utoipa::openapi::ObjectBuilder::new().schema_type(utoipa::openapi::Type::String);
    string.enum_values(Some(values.iter().copied())).build()
}

fn is_component(name: &str) -> bool {
    COMPONENTS.contains(&name)
}

/// Rewrites a schema and all schemas in it. The types are not recursive.
fn rewrite(schema: &mut Value, definitions: &Definitions) {
    let Some(members) = schema.as_object_mut() else { return };
    let reference = members.get("$ref").and_then(Value::as_str);
    let name = reference.and_then(|reference| reference.strip_prefix(REFERENCE_PREFIX));
    let name = name.filter(|name| !is_component(name));
    if let Some((_, definition)) = definitions.iter().find(|(known, _)| Some(&**known) == name) {
        members.remove("$ref");
        add_missing(members, json!(definition));
    }
    for (keyword, value) in &mut *members {
        match (keyword.as_str(), value) {
            ("properties", Value::Object(properties)) => {
                properties.values_mut().for_each(|inner| rewrite(inner, definitions));
            }
            ("oneOf" | "allOf", Value::Array(list)) => {
                for inner in list {
                    rewrite(inner, definitions);
                }
            }
            ("items" | "additionalProperties", inner) => rewrite(inner, definitions),
            _ => {}
        }
    }
    let alternatives = members.get("oneOf").and_then(Value::as_array);
    if let Some(merged) = alternatives.and_then(|all| nullable(all).or_else(|| union(all))) {
        members.remove("oneOf");
        add_missing(members, merged);
    }
    // A generated client would send this default, and null clears a field of a PATCH.
    members.retain(|keyword, value| keyword != "default" || !value.is_null());
    // Keys of JSON objects are strings, even if they are numbers in Rust.
    members.remove("propertyNames");
    // The integer formats of `OpenAPI` are signed, but most of our integers are unsigned.
    if members.get("format").and_then(Value::as_str).is_some_and(|name| name.starts_with("int")) {
        members.remove("format");
    }
}

fn add_missing(members: &mut Map<String, Value>, schema: Value) {
    let Value::Object(schema) = schema else { return };
    for (keyword, value) in schema {
        members.entry(keyword).or_insert(value);
    }
}

/// Merges the alternatives `null` and a simple type into one schema.
fn nullable(alternatives: &[Value]) -> Option<Value> {
    let [first, second] = alternatives else { return None };
    let (null, other) = if first["type"] == "null" { (first, second) } else { (second, first) };
    if null["type"] != "null" {
        return None;
    }
    let mut merged = other.clone();
    merged["type"] = json!([other["type"].as_str()?, "null"]);
    if let Some(values) = merged.get_mut("enum").and_then(Value::as_array_mut) {
        values.push(Value::Null);
    }
    Some(merged)
}

/// One object with the properties of all alternatives, unless they disagree about a property.
fn union(alternatives: &[Value]) -> Option<Value> {
    let mut properties = Map::new();
    for alternative in alternatives {
        for (name, schema) in alternative["properties"].as_object()? {
            if properties.entry(name).or_insert_with(|| schema.clone()) != schema {
                return None;
            }
        }
    }
    let is_required = |name: &&String| {
        let mut lists = alternatives.iter().map(|alternative| alternative["required"].as_array());
        lists.all(|list| list.is_some_and(|list| list.iter().any(|one| one == *name)))
    };
    let required: Vec<_> = properties.keys().filter(is_required).collect();
    Some(json!({"type": "object", "required": required, "properties": properties}))
}

#[cfg(test)]
mod tests {
    use serde::Serialize;

    use super::*;

    #[derive(Serialize, ToSchema)]
    #[serde(rename_all = "lowercase")]
    enum Colour {
        Red,
    }

    #[derive(Serialize, ToSchema)]
    #[serde(untagged)]
    enum Shape {
        Dot { x: u32 },
        Line { x: u32, colour: Option<Colour> },
    }

    #[test]
    fn references_and_alternatives_are_resolved() {
        let shapes = [Shape::Dot { x: 1 }, Shape::Line { x: 1, colour: Some(Colour::Red) }];
        assert_eq!(json!(shapes), json!([{"x": 1}, {"x": 1, "colour": "red"}]));
        let expected = json!({"type": "object", "required": ["x"], "properties": {
            "x": {"type": "integer", "minimum": 0},
            "colour": {"type": ["string", "null"], "enum": ["red", null]},
        }});
        assert_eq!(Derived::of::<Shape>().usage(), expected);
    }

    #[test]
    fn components_are_referenced() {
        let expected = json!({"$ref": "#/components/schemas/Key"});
        assert_eq!(Derived::of::<ranch_api::keys::Key>().usage(), expected);
    }
}
