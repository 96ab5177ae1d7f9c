// Package differences compares a cluster with a plain server from initdb, and generates the page that lists the
// differences. It has only tests.
package differences
