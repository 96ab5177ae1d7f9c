// Package specimport makes a spec from a PostgreSQL cluster that exists already, so that ram can take it over: from its running
// servers, or from the files of Patroni. A plan of that spec changes
// no setting of the servers but cluster_name and wal_log_hints.
package specimport

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// Draft is a spec, with remarks about where its parts come from.
type Draft struct {
	Spec     *spec.Cluster
	comments hclspec.Comments
	// LeftOut is what the cluster has and the spec has not.
	LeftOut []LeftOut
	// Missing says which servers of the cluster could not be read.
	Missing []string
}

// LeftOut is a part of the cluster's configuration that a spec cannot say, or that ram decides itself.
type LeftOut struct {
	// What is a parameter or a line, without its value if that may be a secret. Source is the file and the line.
	What   string `json:"what"`
	Source string `json:"source,omitempty"`
	Why    string `json:"why"`

	path string // where it would be in the spec
}

// String returns a remark for the place in the spec where it would be.
func (l LeftOut) String() string {
	if l.Source == "" {
		return fmt.Sprintf("Left out: %s: %s", l.What, l.Why)
	}
	return fmt.Sprintf("Left out: %s (%s): %s", l.What, l.Source, l.Why)
}

// Text returns the spec with its remarks as comments.
func (d Draft) Text() []byte {
	comments := hclspec.Comments{Before: map[string][]string{}, After: d.comments.After}
	for path, lines := range d.comments.Before {
		comments.Before[path] = append([]string(nil), lines...)
	}
	for _, l := range d.LeftOut {
		comments.Before[l.path] = append(comments.Before[l.path], l.String())
	}
	return hclspec.Annotate(hclspec.Encode(d.Spec), comments)
}

// IsConninfo reports whether a text is a connection string, and not the name of a file.
func IsConninfo(text string) bool { return isURI(text) || strings.Contains(text, "=") }

// FromServers makes a spec from running servers. The connection string names at least one of them, and a superuser whom all
// let in. The name is that of the new spec; if it is empty, it comes from the servers.
func FromServers(ctx context.Context, conninfo, name string) (Draft, error) {
	f, err := find(ctx, conninfo)
	if err != nil {
		return Draft{}, err
	}
	if len(f.servers) == 0 {
		last := f.missing[len(f.missing)-1]
		if last.refused {
			return Draft{}, errors.New(last.why)
		}
		return Draft{}, fmt.Errorf("%s; specify a running server of the cluster and a superuser, such as \"host=10.0.0.11 user=postgres\"", last.why)
	}
	f.addStandbys()
	f.addRepmgr()
	return f.draft(name)
}
