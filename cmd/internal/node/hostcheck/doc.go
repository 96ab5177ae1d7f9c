// Package hostcheck tests whether a spec, an adoption or the claim of a repository would work on this host, before the
// leader accepts it. The checks make no lasting changes.
package hostcheck
