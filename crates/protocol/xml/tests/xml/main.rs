//! Tests of the XML layer through its public API.

#[cfg(test)]
mod documents;
#[cfg(test)]
mod element;
#[cfg(test)]
mod header;
#[cfg(test)]
mod oracle;
#[cfg(test)]
mod plain;
#[cfg(test)]
mod scanner;
#[cfg(test)]
mod strict;
#[cfg(test)]
mod top;
