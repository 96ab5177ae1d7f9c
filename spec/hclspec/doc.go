// Package hclspec reads and writes specs in HCL. Parse evaluates files into a spec.Cluster and reports all errors in
// them, Encode converts a cluster to text, and Format applies the canonical layout. The package does no I/O; the caller
// supplies functions for it in Options.
//
// language.go and objects.go are the grammar of the cluster block. The order of the members is that of Encode and of
// the spec reference.
//
// The cty marks of a value (sensitive, external and private) show whether it may be a secret. They must be removed to
// read the value, and the marks of a collection are passed on to its elements.
package hclspec
