//! Tests of programs that use Quorate as a library.

mod embedding;
