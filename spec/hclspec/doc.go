// Package hclspec reads and writes specs in HCL. Parse evaluates files into a spec.Cluster and reports all errors in
// them, Encode converts a cluster to text, and Format applies the canonical layout. The package does no I/O; the caller
// supplies functions for it in Options.
package hclspec
