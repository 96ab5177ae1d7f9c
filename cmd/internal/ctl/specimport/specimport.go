// Package specimport generates a spec from an existing PostgreSQL cluster, so that ram can adopt it. It reads the
// running servers or Patroni's configuration files. Applying the spec changes no server setting except cluster_name and
// wal_log_hints.
package specimport

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// Draft is a generated spec, with comments on the origin of its parts.
type Draft struct {
	Spec     *spec.Cluster
	comments hclspec.Comments
	// LeftOut lists the configuration that was not imported.
	LeftOut []LeftOut
	// Missing lists the servers that could not be read, with the reasons.
	Missing []string
}

// LeftOut is a part of the cluster's configuration that a spec cannot express, or that ram manages itself.
type LeftOut struct {
	// What is a parameter or a line, without its value if that may be a secret. Source is the file and the line.
	What   string `json:"what"`
	Source string `json:"source,omitempty"`
	Why    string `json:"why"`

	path string // where it would be in the spec
}

// String formats l as a comment for the spec.
func (l LeftOut) String() string {
	if l.Source == "" {
		return fmt.Sprintf("Left out: %s: %s", l.What, l.Why)
	}
	return fmt.Sprintf("Left out: %s (%s): %s", l.What, l.Source, l.Why)
}

// Text returns the spec as HCL, with its comments.
func (d Draft) Text() []byte {
	comments := hclspec.Comments{Before: maps.Clone(d.comments.Before), After: d.comments.After}
	for _, l := range d.LeftOut {
		comments.Before[l.path] = append(slices.Clip(comments.Before[l.path]), l.String())
	}
	return hclspec.Annotate(hclspec.Encode(d.Spec), comments)
}

// IsConninfo reports whether text is a connection string rather than a file name.
func IsConninfo(text string) bool { return isURI(text) || strings.Contains(text, "=") }

// FromServers generates a spec from running servers. conninfo must name at least one server, and a superuser that all
// servers accept. name is the cluster name; if empty, it is derived from the servers. FromServers returns an error if
// conninfo is invalid, no server can be read, or a spec cannot describe the servers.
func FromServers(ctx context.Context, conninfo, name string) (Draft, error) {
	f, err := find(ctx, conninfo)
	if err != nil {
		return Draft{}, err
	}
	if len(f.servers) == 0 {
		last := f.missing[len(f.missing)-1]
		if last.rejected {
			return Draft{}, errors.New(last.reason)
		}
		return Draft{}, fmt.Errorf("%s; specify a running server of the cluster and a "+
			"superuser, such as \"host=10.0.0.11 user=postgres\"", last.reason)
	}
	f.addStandbys()
	f.addRepmgr()
	return f.draft(name)
}
