//! Builds replies whose fields keep their order. `serde_json::json!` would sort them.

/// A value that serializes as an object with these fields. A field can have serde's attributes.
macro_rules! object {
    ($($(#[$attribute:meta])* $name:ident: $value:expr),* $(,)?) => {{
        #[allow(non_camel_case_types, non_snake_case, reason = "the names are those of WebHDFS")]
        let object = {
            #[derive(serde::Serialize)]
            struct Object<$($name),*> { $($(#[$attribute])* $name: $name),* }
            Object { $($name: $value),* }
        };
        object
    }};
}

/// A successful response with these fields.
macro_rules! reply {
    ($($fields:tt)+) => {
        Response::json(serde_json::to_vec(&object!($($fields)+)).expect("all keys are strings"))
    };
}

pub(crate) use {object, reply};
