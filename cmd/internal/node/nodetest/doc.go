// Package nodetest creates backup repositories for the tests of the packages in cmd/internal/node.
package nodetest
