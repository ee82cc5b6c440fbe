//! Generated from the release by `surface.py`. An error here is one in users' programs.

mod imports;
mod methods;
mod shapes;
