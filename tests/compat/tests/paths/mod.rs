//! Every public path of the release, with default features.

mod backup;
mod cli;
mod http;
mod library;
mod library_methods;
mod sim;
mod workload;
