// Package interfaces tests what operators and other programs see of a cluster: commands, their output and error
// messages, the REST API, the SQL console, TLS, metrics, alerts and client drivers.
package interfaces
