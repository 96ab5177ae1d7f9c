// Package gitops tests clusters that get their spec from a Git repository or from a watched file.
package gitops
