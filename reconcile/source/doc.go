// Package source groups the packages that decide whether a spec that arrives without an operator is applied: gitsync
// for a Git commit, and filechange for a watched file. For both, approval decides whether an operator must confirm.
package source
