//! The routes from which the demo page loads `tigerchat-e2ee`. The server itself has no MLS code.

use std::path::Path;

use axum::Router;
use axum::body::Bytes;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;

use super::DevError;

const FILES: [(&str, &str); 2] =
    [("dist/standalone.js", "text/javascript"), ("wasm/device_bg.wasm", "application/wasm")];

pub(super) fn add_routes(mut router: Router, package: Option<&Path>) -> Result<Router, DevError> {
    let Some(package) = package else { return Ok(router) };
    for (name, media_type) in FILES {
        let path = package.join(name);
        let content = Bytes::from(std::fs::read(&path).map_err(|error| DevError::NoPackage(path, error))?);
        router =
            router.route(&format!("/dev/encryption/{name}"), get(([(CONTENT_TYPE, media_type)], content)));
    }
    Ok(router)
}
