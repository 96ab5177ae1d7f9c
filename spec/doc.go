// Package spec defines the spec, an operator's declarative description of a PostgreSQL cluster, with its defaults and
// validation rules. It does no I/O. Package hclspec reads and writes specs as HCL.
package spec
