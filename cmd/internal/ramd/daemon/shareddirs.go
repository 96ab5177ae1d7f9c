package daemon

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
)

const (
	// sharingTimeout limits the comparison of one directory with another host.
	sharingTimeout = 4 * time.Second
	// sharingInterval is the time between the periodic comparisons, until one has succeeded.
	sharingInterval = 10 * time.Second
)

// markerRequest is the request of the call find-marker. Its fields are the arguments of backup.HasMarker.
type markerRequest struct {
	Directory string `json:"directory"`
	Marker    string `json:"marker"`
}

func findMarker(ctx context.Context, r markerRequest) (bool, error) {
	return backup.HasMarker(ctx, r.Directory, r.Marker)
}

// errNotShared is the result of a comparison that has shown two different directories.
var errNotShared = errors.New("mount the same file system there on every data node, or use an object store")

// sharedDirectories returns the paths of the directories in which all data nodes store WAL or backups, by repository.
func sharedDirectories(c *spec.Cluster) map[string]string {
	directories := map[string]string{}
	for _, r := range c.Repositories {
		location, err := url.Parse(r.URL)
		isDirectory := err == nil && location.Scheme == "file"
		if isDirectory && c.WritesTo(r.Name) {
			directories[r.Name] = location.Path
		}
	}
	return directories
}

// sharing compares the directories of repositories with those that another data node sees.
type sharing struct {
	node         string
	record       func() *state.Record
	policy       hostfile.Host
	findMarkerOn peer.Func[markerRequest, bool]
}

// referenceNode returns the node with which this one compares its directories: the primary, or the first data node of a
// new cluster. It returns "" if there is nothing to compare.
func (s sharing) referenceNode(c *spec.Cluster) string {
	rec := s.record()
	reference := rec.Primary
	nodes := spec.NodesByID(c.Nodes)
	// A cluster without a system identifier has no data yet.
	if first := slices.IndexFunc(nodes, spec.Node.HasData); rec.SystemID == 0 && first >= 0 {
		reference = nodes[first].Name
	}
	if reference == s.node {
		return ""
	}
	if own, inSpec := c.Node(s.node); !inSpec || !own.HasData() {
		return "" // this node uses no repository
	}
	if _, isMember := rec.Members[reference]; !isMember {
		return "" // the reference node has not joined yet
	}
	return reference
}

// compareDirectory creates a marker in the directory of a repository, and has another node look for it. It returns an
// error that wraps errNotShared if that node does not see the marker. Any other error means that this is unknown.
func (s sharing) compareDirectory(ctx context.Context, r spec.Repository, dir, other string) error {
	ctx, cancel := context.WithTimeout(ctx, sharingTimeout)
	defer cancel()
	// This call only tests that the file system responds. Unlike the check of the policy below, it ends with ctx if the
	// file system hangs.
	if _, err := backup.HasMarker(ctx, dir, "."); err != nil {
		return err
	}
	if err := s.policy.CheckRepository(r); err != nil {
		return err
	}
	find := func(marker string) error {
		found, err := s.findMarkerOn(ctx, other, markerRequest{Directory: dir, Marker: marker})
		if err != nil || found {
			return err
		}
		return fmt.Errorf("repository %s: the directory %s is not shared with node %s, which does not see the files that "+
			"are written there: %w", r.Name, dir, other, errNotShared)
	}
	if err := backup.WithMarker(ctx, dir, find); !errors.Is(err, errNotShared) {
		return err
	}
	// A miss is confirmed by a second attempt. If the repository was created at the same time, the first marker is in a
	// parent directory, where the other node no longer looks.
	return backup.WithMarker(ctx, dir, find)
}

// findings returns the findings of a host check about directories that are not shared.
func (s sharing) findings(ctx context.Context, c *spec.Cluster) (found []state.HostFinding) {
	other, directories := s.referenceNode(c), sharedDirectories(c)
	for _, r := range c.Repositories {
		if other == "" || directories[r.Name] == "" {
			continue
		}
		err := s.compareDirectory(ctx, r, directories[r.Name], other)
		if !errors.Is(err, errNotShared) {
			continue // other checks report a directory or a node that does not work
		}
		// A change of any of these objects can begin the writes to the directory, and is then rejected.
		add := func(object string, attributes ...string) {
			found = append(found, state.HostFinding{Object: object, Attributes: attributes, Text: err.Error()})
		}
		add("repository "+r.Name, "url")
		if a := c.Archive; a != nil {
			if a.Repository == r.Name || slices.Contains(a.CopyTo, r.Name) {
				add("archive", "repository", "copy_to")
			}
		}
		for _, b := range c.Backups {
			if b.Repository == r.Name {
				add("backup "+b.Name, "repository")
			}
		}
	}
	return found
}

// comparison identifies a directory, and the node with which this node has compared it.
type comparison struct{ dir, other string }

// sharingState is the result of the periodic comparison of the directories.
type sharingState struct {
	// shared has the comparisons that have succeeded. They are not repeated until the primary changes.
	shared     map[comparison]bool
	conditions []state.Condition
}

// newCheck returns the check that reports the directories which are not shared. The check covers the hosts that no plan
// could check: those that were down, or have joined since.
func (s sharing) newCheck(catchUp *local.CatchUp, log zerolog.Logger) *local.Check[struct{}, sharingState] {
	return local.NewCheck(local.CheckConfig[struct{}, sharingState]{
		Name: "the shared directories", Log: log, Interval: sharingInterval, Measure: s.compareAll,
		Subject: func() (struct{}, bool) { return struct{}{}, s.record().Spec != nil && catchUp.Done() },
		Report: func(r *state.Report, latest local.Result[struct{}, sharingState]) {
			r.Conditions = slices.Concat(r.Conditions, latest.Value.conditions)
		},
	})
}

// compareAll compares the directories of the applied spec, except for those that previous shows to be shared.
func (s sharing) compareAll(ctx context.Context, _ struct{}, previous sharingState) (sharingState, error) {
	c := s.record().Spec
	other, directories := s.referenceNode(c), sharedDirectories(c)
	next := sharingState{shared: map[comparison]bool{}}
	for _, r := range c.Repositories {
		key := comparison{directories[r.Name], other}
		if key.dir == "" || other == "" {
			continue
		}
		if previous.shared[key] {
			next.shared[key] = true
			continue
		}
		err := s.compareDirectory(ctx, r, key.dir, other)
		next.shared[key] = err == nil
		if errors.Is(err, errNotShared) {
			next.conditions = append(next.conditions, state.Condition{
				Code: state.RepositoryNotShared, Subject: r.Name, Severity: state.Failure, Message: err.Error(),
			})
		}
	}
	return next, nil
}
