// Package routine has the list of the changes of a spec that may be applied without an approval.
//
// It copies the routine changes from the new spec to the current one, attribute by attribute. Every difference that
// then remains is an exception, so an attribute that this package does not mention is never routine, not even in a new
// block. In each function, was is the copy that receives the changes, and is belongs to the new spec.
//
// The effective value of a parameter is the one that a session gets: from the block with the highest precedence that
// sets it, or else ram's or PostgreSQL's default. An addition or a removal therefore changes it like any other edit.
//
// A routine change still waits if its plan has a harmful effect or causes a warning; see package approval.
package routine

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Facts describe the cluster that has the current spec. The zero value stands for a cluster of which nothing is known.
type Facts struct {
	// Catalog has the primary's present objects. If it is nil, a change that depends on them yields a
	// state.EffectUnchecked.
	Catalog *state.LoginChange
	// Working is the previous revision if the rollout of the current one has failed, and otherwise nil.
	Working *spec.Cluster
	// Dropped has the spec.Object.Path of each object whose drop the caller reports as a reason for approval. The other
	// changes of such an object are omitted.
	Dropped map[string]bool
}

// Exceptions returns the changes from before to after that are not routine, in a fixed order that begins with the
// renames. Their texts contain no value of an attribute.
func Exceptions(before, after *spec.Cluster, facts Facts) state.Effects {
	r := &review{after: after, catalog: facts.Catalog, dropped: facts.Dropped}
	r.before = r.withRenames(before, after)
	was := *r.before
	r.judgeEffectiveValues(facts.Working)
	was.Postgres.Parameters = r.tune("postgres", was.Postgres.Parameters, after.Postgres.Parameters)
	was.Postgres.Resources.Memory = after.Postgres.Resources.Memory
	was.Postgres.Resources.CPUs = after.Postgres.Resources.CPUs
	if r.changesOnlyPasswordRules() {
		was.Postgres.HBA = after.Postgres.HBA
	}
	was.Nodes = eachBlock(was.Nodes, after.Nodes, r.node)
	// The default rises with the first standby.
	if was.Replication.SyncStandbys == 0 && len(after.Nodes) > len(before.Nodes) {
		was.Replication.SyncStandbys = after.Replication.SyncStandbys
	}
	was.Backups = eachBlock(was.Backups, after.Backups, r.backup)
	was.MaintenanceWindows = eachBlock(was.MaintenanceWindows, after.MaintenanceWindows, window)
	was.Roles = eachBlock(was.Roles, after.Roles, r.role)
	was.Databases = eachBlock(was.Databases, after.Databases, r.database)
	was.Pooler = keptBlock(was.Pooler, after.Pooler, pooler)
	was.Source = keptBlock(was.Source, after.Source, source)
	if !revealsValue(before, after) {
		was.Sensitive = after.Sensitive
	}
	r.compareBlock("", reflect.ValueOf(was), reflect.ValueOf(*after))
	return r.exceptions
}

// review is the state of one call of Exceptions.
type review struct {
	// before is the result of withRenames.
	before, after *spec.Cluster
	catalog       *state.LoginChange
	dropped       map[string]bool
	exceptions    state.Effects
}

func (r *review) except(format string, args ...any) {
	r.add(state.Effect{Kind: state.EffectNotRoutine, Text: fmt.Sprintf(format, args...)})
}

func (r *review) add(exception state.Effect) {
	if !slices.Contains(r.exceptions, exception) {
		r.exceptions = append(r.exceptions, exception)
	}
}

// eachBlock returns a copy of the labeled blocks was, after calling accept for each block of is. For a new block, accept
// receives a zero value, and sets its name if the addition is routine.
func eachBlock[T any](was, is []T, accept func(was *T, is T)) []T {
	blocks := byName(was)
	for _, next := range is {
		name := label(reflect.ValueOf(next))
		block := blocks[name]
		accept(&block, next)
		if label(reflect.ValueOf(block)) == name {
			blocks[name] = block
		}
	}
	return slices.Collect(maps.Values(blocks)) // compareLists sorts them
}

// byName returns labeled blocks by their labels.
func byName[T any](list []T) map[string]T {
	blocks := make(map[string]T, len(list))
	for _, block := range list {
		blocks[label(reflect.ValueOf(block))] = block
	}
	return blocks
}

// keptBlock is like eachBlock for an optional block, whose addition is not routine.
func keptBlock[T any](was, is *T, accept func(was *T, is T)) *T {
	if was == nil || is == nil {
		return was
	}
	block := *was
	accept(&block, *is)
	return &block
}

func (r *review) node(was *spec.Node, is spec.Node) {
	if was.Name == "" {
		// Its host receives nothing unless it has the cluster key.
		*was = spec.Node{
			Name: is.Name, ID: is.ID, Host: is.Host, Ports: is.Ports, Zone: is.Zone, Site: is.Site, Tags: is.Tags,
			Priority: is.Priority, Upstream: is.Upstream, Delay: is.Delay, DataDir: is.DataDir, WALDir: is.WALDir,
			MinFreeSpace: is.MinFreeSpace, Witness: !is.HasData(), WAL: is.WAL, WALLimit: is.WALLimit,
		}
	}
	// A new node renumbers those after it. The plan has an effect if the resulting voters survive less.
	was.ID = is.ID
	was.Workers = is.Workers
	was.Parameters = r.tune("node."+is.Name, was.Parameters, is.Parameters)
	was.Resources.Memory = is.Resources.Memory
	was.Resources.CPUs = is.Resources.CPUs
}

// pooler accepts limits that are at most halved. The plan has an effect if clients may exceed them.
func pooler(was *spec.Pooler, is spec.Pooler) {
	if 2*is.PoolSize >= was.PoolSize {
		was.PoolSize = is.PoolSize
	}
	if 2*is.MaxClientConn >= was.MaxClientConn {
		was.MaxClientConn = is.MaxClientConn
	}
}

func source(was *spec.Source, is spec.Source) {
	// A longer interval would also delay its own correction.
	if is.Interval.Std() <= time.Hour {
		was.Interval = is.Interval
	}
	levels := []string{spec.ApproveDestructive, spec.ApproveDisruptive, spec.ApproveAll}
	if slices.Index(levels, is.RequireApprovalFor) > slices.Index(levels, was.RequireApprovalFor) {
		was.RequireApprovalFor = is.RequireApprovalFor
	}
}

// revealsValue reports whether a sensitive value loses its mark. Its path may change, as when a line of hba moves.
func revealsValue(before, after *spec.Cluster) bool {
	if slices.Equal(before.Sensitive, after.Sensitive) {
		return false
	}
	hidden := map[string]bool{}
	for _, v := range before.Values() {
		hidden[v.Text] = hidden[v.Text] || v.Marked
	}
	return slices.ContainsFunc(after.Values(), func(v spec.Value) bool { return hidden[v.Text] && !v.Marked })
}
