//! The DHT API, the native API, HTTP and the page.

mod api_floods;
mod api_rows;
mod api_time;
mod bad_inputs;
mod client_crate;
mod every_front;
mod http_api;
mod http_semantics;
mod long_values;
mod native_api;
mod page;
mod shards;
mod slow_readers;
mod targets;
