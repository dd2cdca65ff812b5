//! The SLA of a bucket.

use dynamo_types::Sla;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Number, Value};
use utoipa::openapi::schema::AdditionalProperties;
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

const EXAMPLE: &str = r#"{"percentile": 99.9, "within_ms": 300}"#;

/// An SLA, written as `{"percentile": 99.9, "within_ms": 300}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "Map<String, Value>", try_from = "Value")]
pub struct SlaBody(pub Sla);

impl From<SlaBody> for Map<String, Value> {
    fn from(SlaBody(sla): SlaBody) -> Self {
        // A whole number is written as the user gave it: 300, not 300.0.
        let number = |x: f64| if x.fract() == 0.0 { Value::from(x as u64) } else { Value::from(x) };
        let fields = [("percentile", sla.percentile()), ("within_ms", sla.within_ms())];
        fields.into_iter().map(|(name, x)| (name.to_owned(), number(x))).collect()
    }
}

impl TryFrom<Value> for SlaBody {
    type Error = String;

    fn try_from(given: Value) -> Result<Self, String> {
        let Value::Object(mut fields) = given else {
            return Err(format!("`sla` must be an object such as {EXAMPLE}, or null"));
        };
        let [percentile, within_ms] = ["percentile", "within_ms"].map(|name| {
            let number =
                fields.remove(name).as_ref().and_then(Value::as_number).and_then(Number::as_f64);
            number.ok_or_else(|| format!("`sla` needs a number as `{name}`, as in {EXAMPLE}"))
        });
        if let Some(unknown) = fields.keys().next() {
            return Err(format!("`sla` has no field `{unknown}`; write it as {EXAMPLE}"));
        }
        Sla::new(percentile?, within_ms?).map(Self).map_err(|error| format!("`sla`: {error}"))
    }
}

impl ToSchema for SlaBody {
    fn name() -> std::borrow::Cow<'static, str> {
        "Sla".into()
    }
}

impl PartialSchema for SlaBody {
    fn schema() -> RefOr<Schema> {
        let number = |from: f64, to: f64| {
            ObjectBuilder::new().schema_type(Type::Number).minimum(Some(from)).maximum(Some(to))
        };
        ObjectBuilder::new()
            .description(Some("The share of gets and writes that must succeed within a time."))
            .property("percentile", number(0.0001, 99.9999))
            .required("percentile")
            .property("within_ms", number(0.001, 3_600_000.0))
            .required("within_ms")
            .additional_properties(Some(AdditionalProperties::FreeForm(false)))
            .into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_sla_is_written_as_it_was_given() {
        for json in
            [r#"{"percentile":99.9,"within_ms":300}"#, r#"{"percentile":50,"within_ms":0.25}"#]
        {
            let sla: SlaBody = serde_json::from_str(json).unwrap();
            assert_eq!(serde_json::to_string(&sla).unwrap(), json);
        }
    }
}
