//! `loadgen`, `bench`, the documents, and the checks of the sources.

mod churn;
mod documents;
mod endless_input;
mod help;
mod histories;
mod load;
mod load_figures;
mod load_results;
mod released;
mod revision;
mod source;
mod sweep;
mod testnet;
mod tidy;
mod tuned_build;
