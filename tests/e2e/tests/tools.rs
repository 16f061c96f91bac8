//! `loadgen`, `bench`, the documents, and the checks of the sources.

mod churn;
mod documents;
mod load;
mod load_figures;
mod load_results;
mod source;
mod tidy;
mod tuned_build;
