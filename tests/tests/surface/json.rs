//! Collects the paths and types of the fields in JSON output.

use serde_json::{Deserializer, Value};

use crate::Items;

/// Adds the fields of each document in `output`, up to the first text that is not JSON.
pub fn collect(source: &str, output: &str, items: &mut Items) {
    for document in Deserializer::from_str(output)
        .into_iter()
        .map_while(Result::ok)
    {
        visit(&format!("json {source} => "), &document, items);
    }
}

fn visit(path: &str, value: &Value, items: &mut Items) {
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(elements) => {
            // Lists of strings, such as warnings, are empty in some runs.
            for element in elements.iter().filter(|element| element.is_object()) {
                visit(&format!("{path}[]"), element, items);
            }
            "array"
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                visit(&format!("{path}.{name}"), field, items);
            }
            return;
        }
    };
    items.insert(format!("{path} {kind}"));
}
