//! The bounds and formats in the OpenAPI document are those that the node keeps.

use serde_json::{Value, json};
use zoneward_http::api::document;

use super::Daemon;

/// Checks that the times in a value, and nothing else, have the format `date-time`. Returns their number.
fn times(value: &Value, schema: &Value) -> usize {
    let schema = schema["$ref"].as_str().map_or(schema, |r| document().pointer(&r[1..]).unwrap());
    match value {
        Value::Object(fields) => fields.iter().map(|(name, v)| times(v, &schema["properties"][name])).sum(),
        Value::Array(items) => items.iter().map(|v| times(v, &schema["items"])).sum(),
        Value::String(text) => {
            let is_time = text.parse::<jiff::Timestamp>().is_ok();
            assert_eq!(schema["format"] == "date-time", is_time, "{text}: {schema}");
            is_time.into()
        }
        _ => 0,
    }
}

#[test]
fn times_have_their_format_and_each_bound_is_the_last_value_that_is_taken() {
    let (d, t) = Daemon::with_token(&["admin"]);
    d.ok(&["backup", &d.source("a")]);
    d.ok(&["schedule", "set", "s", "--cron", "0 3 * * *"]);
    d.restore(&t, &json!({"checkpoint": "1", "to": d.source("out")}));
    for list in ["zone", "nodes", "sources", "targets", "checkpoints", "sectors", "schedules", "restores"] {
        let path = format!("/api/v1/{list}");
        let get = &document()["paths"][&path]["get"];
        assert!(
            times(&d.get(&t, &path).ok(200), &get["responses"]["200"]["content"]["application/json"]["schema"]) > 0
        );
        for limit in get["parameters"].as_array().unwrap().iter().filter(|p| p["name"] == "limit") {
            keeps_bounds(&limit["schema"], |n| d.get(&t, &format!("{path}?limit={n}")).status);
        }
    }
    let source = format!("sources/{}", d.get(&t, "/api/v1/sources").ok(200)["items"][0]["id"].as_str().unwrap());
    for (method, path, schema, body) in [
        ("PATCH", &*source, "SourcePatch", json!({"priority": 0, "copies": 1})),
        ("PUT", "schedules/s", "NewSchedule", json!({"cron": "0 3 * * *", "idle_wait_minutes": 0})),
        ("PUT", "conditions", "Conditions", d.get(&t, "/api/v1/conditions").ok(200)),
        ("PUT", "limits", "Limit", json!({"window": "08:00-09:00", "cpu_percent": 1})),
        (
            "PUT",
            "audits",
            "Audits",
            json!({"every_seconds": 1, "read_seconds": 0, "s3_read_seconds": 0, "silence_seconds": 9}),
        ),
    ] {
        let path = format!("/api/v1/{path}");
        for (field, _) in body.as_object().unwrap().iter().filter(|(_, v)| v.is_number()) {
            keeps_bounds(&document()["components"]["schemas"][schema]["properties"][field], |n| {
                let mut body = body.clone();
                body[field] = n.into();
                let body = if schema == "Limit" { json!({"limits": [body]}) } else { body };
                d.change(method, &t, &path, &d.etag(&t, &path), Some(&body)).status
            });
        }
    }
}

fn keeps_bounds(schema: &Value, status: impl Fn(i64) -> u16) {
    let [min, max] = ["minimum", "maximum"].map(|bound| schema[bound].as_i64().unwrap_or_else(|| panic!("{schema}")));
    assert_eq!([min - 1, min, max, max + 1].map(|n| status(n) / 100), [4, 2, 2, 4], "{schema}");
}
