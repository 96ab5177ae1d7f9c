// Package certificates issues and renews the TLS certificate of the local PostgreSQL server, or reads the one that an
// operator provides. It verifies that the server presents the certificate and that other nodes would accept it.
package certificates
