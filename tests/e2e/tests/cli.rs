//! The commands of `chordite`, and its configuration.

mod command_line;
mod config_errors;
mod config_forms;
mod dev_mode;
mod dev_page;
mod first_day;
mod io_driver;
mod reload;
mod sparse_settings;
mod terminal;
mod top;
mod wal_tools;
