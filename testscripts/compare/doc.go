// Package compare implements "make compare", which measures ram, Patroni, pgBackRest and PostgreSQL without a manager
// on the hosts of package faults. BENCHMARKS.md describes the command.
//
// A contender is a product with its settings, and a row is a measurement that applies to several contenders. In each
// run, the contenders take turns: one is deployed on new hosts, all its rows are measured, and it is removed, so that
// it takes no CPU time from the next. A row must therefore work on any healthy deployment, whichever rows preceded it.
//
// The samples are stored in compare.json, and the tables and charts are generated from that file alone. A measurement
// replaces only the samples of its own row and contender.
//
// To add a measurement, add a row to sections in rows.go. To add a variant of a product, such as another topology,
// declare a contender there and list it in a section. summary.go selects the figures of BENCHMARKS.md. "make golden"
// regenerates that table, and the other tables and charts, without measuring.
package compare
