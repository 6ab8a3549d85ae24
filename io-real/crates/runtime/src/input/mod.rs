//! Parsers of what an operator writes in flags and files.

pub mod parse;
pub mod text;
pub mod tokens_file;
