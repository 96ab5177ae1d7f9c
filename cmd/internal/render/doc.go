// Package render formats plans, status, runs and events as human-readable text. The caller supplies the current time,
// the terminal width and color support. Tables, plans and other multi-line reports end with a newline.
package render
