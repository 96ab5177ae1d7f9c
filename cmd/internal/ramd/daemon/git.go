package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/ramd/gitsource"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hostfile"
	"github.com/ramhq/ram/spec/specfile"
)

// bootstrapInterval is the time between fetches until a new cluster has applied its first commit.
const bootstrapInterval = 5 * time.Second

// bootstrapSource returns the source that the --git flags describe; nil without --git-url.
func (o Options) bootstrapSource() *spec.Source {
	if o.Git.URL == "" {
		return nil
	}
	defaults := spec.NewSource()
	s := o.Git
	s.Path = cmp.Or(s.Path, defaults.Path)
	s.VarFiles = o.VarFiles
	s.Interval = spec.Duration(bootstrapInterval)
	s.Timeout = defaults.Timeout
	s.RequireApprovalFor = defaults.RequireApprovalFor
	return &s
}

// gitReader returns the reader of Git sources for a ramd with the given directory.
func (o Options) gitReader(dataDir string) gitsource.Reader {
	return gitsource.Reader{
		Dir: filepath.Join(dataDir, "git"), Host: hostfile.New(o.HostFile, dataDir),
		Options: specfile.Options{Vars: o.Vars, Evaluator: o.Evaluator},
	}
}

// readGit fetches the spec that the --git flags describe, and finds this node in it.
func (o Options) readGit(ctx context.Context) (Start, error) {
	source := o.bootstrapSource()
	if problems := source.Validate(); len(problems) > 0 {
		return Start{}, fmt.Errorf("the --git flags are not valid: %s", problems[0].Summary)
	}
	loaded, err := o.gitReader(o.DataDir).First(ctx, *source)
	if err != nil {
		return Start{}, err
	}
	return o.find(Start{Spec: loaded.Spec, loaded: loaded})
}

// readdressAsInGit returns s with the addresses that its nodes have at the head of the Git source, for a node that
// cannot listen on its address. It returns an error if the fetch fails, or if this node has the same address there.
//
// The cluster cannot accept the new addresses until a majority has started on them. Nothing else is taken from the head,
// whose signature is not verified. A wrong address does no harm, because members authenticate each other.
func (o Options) readdressAsInGit(ctx context.Context, s Start) (Start, error) {
	head, err := o.gitReader(o.DataDir).First(ctx, *o.bootstrapSource())
	if err != nil {
		return s, fmt.Errorf("could not check whether the node has a new address in Git: %w", err)
	}
	before := s.Node
	s.Spec = withAddressesOf(s.Spec, head.Spec)
	s.Node, _ = s.Spec.Node(before.Name)
	if s.Node.Host == before.Host && s.Node.Ports == before.Ports {
		return s, errors.New("if the node has moved, commit its new address")
	}
	return s, nil
}

// withAddressesOf returns a copy of c in which each node that is also in from has the host and the ports given there.
func withAddressesOf(c, from *spec.Cluster) *spec.Cluster {
	moved := *c
	moved.Nodes = slices.Clone(c.Nodes)
	for i, n := range moved.Nodes {
		if there, found := from.Node(n.Name); found {
			moved.Nodes[i].Host, moved.Nodes[i].Ports = there.Host, there.Ports
		}
	}
	return &moved
}

// leaderlessFetchInterval is how long the cluster must have had no leader before findReaddressedMembers fetches, and
// the time between its fetches.
const leaderlessFetchInterval = 15 * time.Second

// findReaddressedMembers fetches the head of the --git flags' source while the cluster has no leader, until ctx is
// done. memberDialer then also tries the addresses in that spec: the only node that can be elected may have to reach a
// voter that has moved.
func (d *Daemon) findReaddressedMembers(ctx context.Context) error {
	for hadLeader := false; d.opts.Git.URL != "" && clock.Sleep(ctx, leaderlessFetchInterval); {
		hasLeader := d.hasLeader()
		// Except for the first check, two in a row must find no leader, so that an ordinary election causes no fetch.
		if !hasLeader && !hadLeader && d.record().Spec != nil {
			if head, err := d.opts.gitReader(d.dataDir).First(ctx, *d.opts.bootstrapSource()); err == nil {
				d.gitHead.Store(head.Spec)
			} else {
				d.log.Debug().Err(err).Msg("could not check whether other nodes have new addresses in Git; retrying")
			}
		}
		hadLeader = hasLeader
	}
	return nil
}
