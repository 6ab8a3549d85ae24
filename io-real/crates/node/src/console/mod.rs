//! The files of the read-only web console. Its script reads `metrics`, `placement`, `health` and `readyz`, relative to the page.

use hyper::Response;
use hyper::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The file with this name, if there is one.
pub fn file(name: &str) -> Option<Response<String>> {
    let (kind, text) = match name {
        "" | "console" => ("text/html", include_str!("index.html")),
        "console.css" => ("text/css", include_str!("console.css")),
        "console.js" => ("text/javascript", include_str!("console.js")),
        "console-metrics.js" => ("text/javascript", include_str!("console-metrics.js")),
        "console-placement.js" => ("text/javascript", include_str!("console-placement.js")),
        "console-plot.js" => ("text/javascript", include_str!("console-plot.js")),
        _ => return None,
    };
    let response = Response::builder()
        .header(CONTENT_TYPE, format!("{kind}; charset=utf-8"))
        .header(CONTENT_SECURITY_POLICY, POLICY)
        .header(X_CONTENT_TYPE_OPTIONS, "nosniff")
        .header(CACHE_CONTROL, "no-store");
    Some(response.body(text.into()).expect("the headers are valid"))
}
