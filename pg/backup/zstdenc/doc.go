// Package zstdenc compresses zstd frames, each with a checksum of its content. The encoder is written in Go, unless the
// build tag libzstd selects the reference library, which is faster but needs cgo. Any build decodes the frames of both.
//
// Both use their fastest regular level. For PostgreSQL's pages and WAL, a higher level needs up to twice the CPU time
// and saves a few percent of space; see ../DESIGN.md.
package zstdenc
