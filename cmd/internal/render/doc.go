// Package render formats plans, status, runs and events as human-readable text. The caller supplies the current time,
// the terminal width and color support. Functions that take an io.Writer return its write errors.
package render
