//! The part of the load generator that sends requests and measures them.
//!
//! A [`plan`] describes a run. [`run`] starts its threads, each with an event loop and connections.
//! A thread draws requests from the [`workload`], speaks one [`protocol`], checks every answer, and
//! hands over its figures once a second. During churn, the clients of a [`recording`] work beside it.

pub mod console;
pub mod plan;
pub mod protocol;
pub mod recording;
pub mod run;
pub mod workload;
