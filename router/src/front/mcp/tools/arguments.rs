//! The arguments of tools, in a form that the SDKs of all model vendors accept.
//!
//! - In `OpenAI`'s strict mode, a model must send every argument. So optional ones allow null.
//! - Google's SDK fails on `"additionalProperties": false`, so schemas omit it. The SDKs that need
//!   it add it, and the tools reject unknown arguments all the same.
//! - Models send `""` for an optional argument that they do not need, `5.0` or `"5"` for 5, and
//!   `"true"` for true.

use rmcp::model::JsonObject;
use serde_json::{Number, Value, json};

/// Largest number up to which a float represents every integer.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// The schema of a tool's arguments.
pub fn schema(mut properties: JsonObject, required: &[&str]) -> JsonObject {
    for (name, property) in &mut properties {
        if !required.contains(&name.as_str()) {
            let types = types_of(property).iter().cloned().chain(["null".into()]).collect();
            property["type"] = Value::Array(types);
        }
    }
    let schema = json!({"type": "object", "properties": properties, "required": required});
    super::super::members(&schema)
}

/// Converts arguments to the types of their schema, where their meaning is clear. Everything else
/// stays as it is, so that the tool can report it in its error.
pub fn normalize(schema: &JsonObject, arguments: Option<Value>) -> Value {
    let mut arguments = match arguments {
        None | Some(Value::Null) => JsonObject::new(),
        Some(Value::Object(arguments)) => arguments,
        Some(other) => return other,
    };
    for (name, value) in &mut arguments {
        let property = schema.get("properties").and_then(|properties| properties.get(name));
        let types = property.map_or_default(types_of);
        let allows = |wanted: &str| types.iter().any(|allowed| allowed == wanted);
        if allows("null") && value.as_str() == Some("") {
            *value = Value::Null;
        } else if allows("integer")
            && let Some(integer) = integer(value)
        {
            *value = integer.into();
        } else if allows("number")
            && let Some(number) = value.as_str().and_then(|text| text.trim().parse().ok())
        {
            *value = Value::Number(number);
        } else if allows("boolean")
            && let Some(flag) = value.as_str().and_then(|it| it.trim().to_lowercase().parse().ok())
        {
            *value = Value::Bool(flag);
        }
    }
    arguments.into()
}

fn types_of(property: &Value) -> &[Value] {
    match &property["type"] {
        Value::Array(types) => types,
        one => std::slice::from_ref(one),
    }
}

/// The whole, non-negative number that a number or a string represents.
fn integer(value: &Value) -> Option<u64> {
    let number: Number = match value {
        Value::Number(number) => number.clone(),
        Value::String(text) => text.trim().parse().ok()?,
        _ => return None,
    };
    number.as_u64().or_else(|| {
        let float = number.as_f64().filter(|float| (0.0..EXACT_MAX).contains(float))?;
        // Whole numbers are printed without a fraction.
        float.to_string().parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> JsonObject {
        let (string, integer) = (json!({"type": "string"}), json!({"type": "integer"}));
        let properties = json!({"text": string, "phext": string, "limit": integer});
        schema(serde_json::from_value(properties).unwrap(), &["text"])
    }

    #[test]
    fn only_optional_arguments_allow_null() {
        let expected = json!({
            "type": "object",
            "properties": {
                "text": {"type": "string"},
                "phext": {"type": ["string", "null"]},
                "limit": {"type": ["integer", "null"]},
            },
            "required": ["text"],
        });
        assert_eq!(Value::from(example()), expected);
    }

    #[test]
    fn only_unambiguous_values_are_converted() {
        let normalized = |given: &Value| normalize(&example(), Some(given.clone()));
        for (given, expected) in [
            (Value::Null, json!({})),
            (json!({"phext": "", "limit": ""}), json!({"phext": null, "limit": null})),
            (json!({"limit": 5.0}), json!({"limit": 5})),
            (json!({"limit": "5"}), json!({"limit": 5})),
            (json!({"limit": "5.0"}), json!({"limit": 5})),
        ] {
            assert_eq!(normalized(&given), expected);
        }
        for kept in [
            json!({"text": "", "phext": "5", "other": ""}),
            json!({"limit": 5.5}),
            json!({"limit": -1.0}),
            json!({"limit": 1e17}),
            json!({"limit": "many"}),
        ] {
            assert_eq!(normalized(&kept), kept);
        }
    }
}
