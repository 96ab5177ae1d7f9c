package planner

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// reviewer checks a spec change. It finds the reasons to reject it, adds warnings, and marks changes that destroy data.
// It adds no steps.
type reviewer struct {
	*cluster
	out *builder
}

// Rejections returns the reasons why this cluster cannot accept a spec, in the order of the spec.
// It is empty when the spec can be accepted.
func Rejections(rec *state.Record, desired *spec.Cluster) []Blocker {
	var rejected []Blocker
	reject := func(code state.Code, node, format string, args ...any) {
		rejected = append(rejected, Blocker{Code: code, Node: node, Rejected: true, Reason: fmt.Sprintf(format, args...)})
	}
	if rec.Formed() && rec.Cluster == spec.LocalCopyName(desired.Name) {
		reject(state.CodeWrongCluster, "", "the spec is for cluster %q, but this cluster is %q: "+
			"to change a local copy, run ramctrl dev up with the spec; otherwise check --addr", desired.Name, rec.Cluster)
		return rejected
	}
	if rec.Formed() && desired.Name != rec.Cluster {
		reject(state.CodeWrongCluster, "", "the spec is for cluster %q, but this cluster is %q: "+
			"check --addr, or the name in the spec", desired.Name, rec.Cluster)
		return rejected
	}
	if before := rec.Spec; before != nil {
		if reason := versionRejection(rec, desired); reason != "" {
			reject(state.CodeUnsupportedChange, "", "%s", reason)
		}
		if before.Postgres.User != desired.Postgres.User && rec.SystemID != 0 {
			reject(state.CodeUnsupportedChange, "", "postgres.user cannot change from %q to %q, because the data "+
				"directories belong to %[1]q", before.Postgres.User, desired.Postgres.User)
		}
		if reason := localeRejection(rec, desired); reason != "" {
			reject(state.CodeUnsupportedChange, "", "%s", reason)
		}
		if reason := checkSlotChanges(before.Slots, desired.Slots); reason != "" {
			reject(state.CodeUnsupportedChange, "", "%s", reason)
		}
	}
	primary, inSpec := keepRemovedPrimary(rec, desired).Node(rec.Primary)
	// No failover is possible before an adoption, so a primary that is lost then must be removable.
	if rec.Primary != "" && !inSpec && !adopt.Pending(rec, desired) {
		reject(state.CodeSwitchoverRequired, rec.Primary, "node %s is the primary and cannot be removed: "+
			"make another node the primary first (ramctrl switchover)", rec.Primary)
	} else if rec.Primary != "" && !primary.HasData() {
		reject(state.CodeSwitchoverRequired, rec.Primary, "node %s is the primary and cannot become a witness", rec.Primary)
	}
	if reason := siteRejection(rec, desired); reason != "" {
		reject(state.CodeSwitchoverRequired, rec.Primary, "%s", reason)
	}
	if reason := witnessRejection(rec, desired); reason != "" {
		reject(state.CodeUnsupportedChange, "", "%s", reason)
	}
	if short := tooFewSyncCandidates(rec, desired); short != "" {
		reject(state.CodeTooFewStandbys, "", "%s", short)
	}
	before := nodesByName(rec.Spec)
	for _, n := range spec.NodesByID(desired.Nodes) {
		was, had := before[n.Name]
		if !had || rec.Assignments[n.Name].Role() == "" {
			continue
		}
		// A data directory moves by a clone, so the primary must first become a standby.
		replaceable := n.Name != rec.Primary || hasSuccessor(desired, n.Name)
		if was.DataDir != n.DataDir && !hasNoData(rec, n.Name) && !replaceable {
			reject(state.CodeUnsupportedChange, n.Name, "data_dir of node %s cannot change, because no other node can "+
				"become primary in the meantime: add one first", n.Name)
		}
		if !n.HasData() && was.HasData() {
			reject(state.CodeUnsupportedChange, n.Name, "node %s holds data and cannot become a witness: "+
				"remove the node, apply, then add it again", n.Name)
		}
	}
	return append(rejected, revertedRenames(rec, desired)...)
}

// localeRejection returns the reason to reject another locale for a cluster that has data, or an empty string.
func localeRejection(rec *state.Record, desired *spec.Cluster) string {
	was, is := rec.Spec.Postgres.InitialLocale(), desired.Postgres.InitialLocale()
	// The C library takes "en_US.UTF-8" and "en_US.utf8" for the same locale.
	same := strings.EqualFold(strings.ReplaceAll(was, "-", ""), strings.ReplaceAll(is, "-", ""))
	if same || rec.SystemID == 0 {
		return ""
	}
	return fmt.Sprintf("postgres.locale cannot change to %q, because the cluster's data exists already: "+
		"revert it, and set locale in the block of a new database instead", is)
}

// siteRejection returns the reason to reject a spec that swaps the sites by moving the primary into a passive one, or an
// empty string. Sites can be introduced, renamed, merged and removed.
func siteRejection(rec *state.Record, desired *spec.Cluster) string {
	next := rec.TopologyOf(desired)
	if rec.ActiveSite == "" || rec.SystemID == 0 || next.ActiveSite == rec.ActiveSite {
		return ""
	}
	activates := func(n spec.Node) bool { return rec.Passive(n.Name) && !next.Passive(n) }
	deactivates := func(n spec.Node) bool { return !rec.Passive(n.Name) && next.Passive(n) }
	if !slices.ContainsFunc(desired.Nodes, activates) || !slices.ContainsFunc(desired.Nodes, deactivates) {
		return ""
	}
	return fmt.Sprintf("the primary cannot move to the passive site %s by a change of the spec: use ramctrl switchover "+
		"--site %[1]s, or first make another node the primary", next.ActiveSite)
}

// checkSlotChanges returns why the slots cannot change from before to after, or an empty string.
func checkSlotChanges(before, after []spec.Slot) string {
	for _, was := range before {
		for _, is := range after {
			if is.Name == was.Name && is != was {
				return fmt.Sprintf("slot %s cannot change its plugin or database: remove it, apply, then add it again", is.Name)
			}
		}
	}
	return ""
}

// keepRemovedPrimary returns desired, with the primary added if both desired and the current spec lack it. This can
// happen because a failover chooses a removed node that has more WAL than the others. The node is taken from the last
// revision that had it. Otherwise desired itself is returned.
func keepRemovedPrimary(rec *state.Record, desired *spec.Cluster) *spec.Cluster {
	if rec.Spec == nil || rec.Primary == "" || adopt.Pending(rec, desired) {
		return desired
	}
	_, wanted := desired.Node(rec.Primary)
	if _, stays := rec.Spec.Node(rec.Primary); stays || wanted {
		return desired
	}
	for _, before := range slices.Backward(rec.History) {
		if n, had := before.Spec.Node(rec.Primary); had {
			extended := *desired
			extended.Nodes = append(slices.Clone(desired.Nodes), n)
			return &extended
		}
	}
	return desired
}

// tooFewSyncCandidates returns the reason why there can never be enough synchronous standbys, or an empty string. Only
// promotable standbys count, because a commit that no promotable standby has would be lost with the primary.
func tooFewSyncCandidates(rec *state.Record, desired *spec.Cluster) string {
	k := desired.Replication.SyncStandbys
	if desired.Replication.Mode != spec.ModeQuorum || k == 0 {
		return ""
	}
	possible := 0
	primary := primaryNode(rec, desired)
	for _, n := range desired.Nodes {
		if n.HasData() && rec.TopologyOf(desired).MayConfirm(n, primary.Name) {
			possible++
		}
	}
	if primary.Name == "" { // the primary is being removed, and one of these nodes replaces it
		possible--
	}
	if k <= possible {
		return ""
	}
	if site := rec.TopologyOf(desired).ActiveSite; site != "" {
		return fmt.Sprintf("replication.sync_standbys is %d, but only %s in the active site %s can confirm commits: add "+
			`nodes to it, lower sync_standbys, or write mode = "async"`, k, state.Count(max(possible, 0), "standby"), site)
	}
	return fmt.Sprintf("replication.sync_standbys is %d, but only %s can become primary (nodes with priority 0 do "+
		"not count): lower sync_standbys, raise a priority, or add nodes", k, state.Count(possible, "standby"))
}

// hasSuccessor reports whether a node other than primary can be promoted.
func hasSuccessor(desired *spec.Cluster, primary string) bool {
	return slices.ContainsFunc(desired.Nodes, func(n spec.Node) bool { return n.Promotable() && n.Name != primary })
}

// withCheckedData returns obs with the data directories that the host checks found for the desired spec. Only nodes
// without data are changed; their agents still report the directory of an earlier spec.
func withCheckedData(rec *state.Record, obs state.Observed) state.Observed {
	if len(obs.HostChecks) == 0 {
		return obs
	}
	obs.Nodes = maps.Clone(obs.Nodes)
	for name, check := range obs.HostChecks {
		if view := obs.Nodes[name]; view.Reported && check.Data.State != "" && hasNoData(rec, name) {
			view.Report.Data = check.Data
			obs.Nodes[name] = view
		}
	}
	return obs
}

// hostRejections returns the failed host checks, in the order of the spec. A finding is only a warning unless it
// concerns a change or a node without data: a broken repository must not prevent unrelated changes.
func (d *reviewer) hostRejections() (rejected []Blocker) {
	nodesOf := map[string][]string{} // by text
	var texts []string
	serious := map[string]bool{}
	// add records a finding of a node. A text that is serious on any node rejects the spec, and the others are
	// warnings.
	isRemark := map[string]bool{} // see Plan.Remark
	add := func(node, text string, isSerious bool) {
		if nodesOf[text] == nil {
			texts = append(texts, text)
		}
		if !slices.Contains(nodesOf[text], node) { // one problem may concern several objects
			nodesOf[text] = append(nodesOf[text], node)
		}
		serious[text] = serious[text] || isSerious
	}
	objectOf := map[string]string{} // by text
	for _, n := range d.nodes {
		check := d.obs.HostChecks[n.Name]
		if check.Unchecked != "" {
			text := "host checks were skipped: " + check.Unchecked
			add(n.Name, text, false)
			isRemark[text] = true
		}
		if check.Unfinished != "" {
			add(n.Name, "host checks did not finish: "+check.Unfinished+"; check the host's disks, load and API port, and try again", true)
		}
		isNew := n.StoresWAL() && hasNoData(d.rec, n.Name) && !d.rec.Assignments[n.Name].HasWALStore()
		for _, f := range check.Findings {
			add(n.Name, f.Text, isNew || d.changes(f))
			if slices.ContainsFunc(d.desired.Objects(), func(o spec.Object) bool { return o.Title == f.Object }) {
				objectOf[f.Text] = f.Object
			}
		}
		if d.obs.Nodes[n.Name].Report.UpgradeCheck == nil { // otherwise the upgrade shows them
			for _, f := range check.Warnings {
				add(n.Name, f.Text, false)
			}
		}
		for _, text := range d.sizingWarnings(n, check) {
			add(n.Name, text, false)
		}
		if found := check.PgBouncer; found != nil && found.Problem != "" {
			add(n.Name, found.Problem, false) // PgBouncer is started as soon as it is installed
		}
		if text := adopt.EndsArchiving(d.desired, d.rec, d.obs, n); text != "" {
			// The adoption would leave a gap in the server's existing WAL archive.
			add(n.Name, text, true)
		}
		for _, r := range d.desired.Repositories {
			if text := d.unreadableBackups(n.Name, r); text != "" {
				add(n.Name, text, hasNoData(d.rec, n.Name) ||
					d.changes(state.HostFinding{
						Object:     "repository " + r.Name,
						Attributes: []string{"encryption.key_file"},
					}))
			}
		}
		if o := d.dataDirRejection(n, check); o.Rejected {
			rejected = append(rejected, o)
		}
	}
	for _, text := range texts {
		nodes := nodesOf[text]
		reason := fmt.Sprintf("node %s: %s", nodes[0], text)
		if len(nodes) > 1 {
			reason = fmt.Sprintf("nodes %s: %s", strings.Join(nodes, ", "), text)
		}
		switch {
		case serious[text]:
			rejected = append(rejected, Blocker{
				Code: state.CodeHostCheckFailed, Node: nodes[0], Object: objectOf[text],
				Rejected: true, Reason: reason,
			})
		case isRemark[text]:
			d.out.plan.Remark(reason)
		default:
			d.out.warn("%s", reason)
		}
	}
	return rejected
}

// unreadableBackups returns an error text if a node cannot decrypt another node's backups in a repository, as happens
// when key files are generated on each host instead of copied. HostCheck.Keys has the fingerprints of a host's keys, of
// which the first encrypts.
func (d *reviewer) unreadableBackups(node string, r spec.Repository) string {
	own := d.obs.HostChecks[node].Keys[r.Name]
	for _, other := range d.nodes {
		keys := d.obs.HostChecks[other.Name].Keys[r.Name]
		if len(own) > 0 && len(keys) > 0 && !slices.Contains(own, keys[0]) {
			return fmt.Sprintf("repository %s: %s lacks the key with which node %s encrypts: "+
				"copy the same file to all nodes", r.Name, r.Encryption.KeyFile, other.Name)
		}
	}
	return ""
}

// changes reports whether the plan changes the part of the spec that a finding is about.
func (d *reviewer) changes(f state.HostFinding) bool {
	concerned := func(a Attribute) bool { return slices.Contains(f.Attributes, a.Name) }
	return slices.ContainsFunc(d.out.plan.Changes, func(c Change) bool {
		if c.Object != f.Object {
			return false
		}
		return c.Action == ActionCreate || slices.ContainsFunc(c.Attributes, concerned)
	})
}

// dataDirRejection returns why a node cannot be cloned to the data directory in the spec, or the zero Blocker. It
// applies to nodes without data and to those whose data directory changes.
func (d *reviewer) dataDirRejection(n spec.Node, check state.HostCheck) Blocker {
	current := d.rec.Assignments[n.Name]
	moves := current.Role() != "" && current.Server.DataDir != n.DataDir
	staysInPlace := current.Role() != "" && !moves
	if check.Data.State == "" || staysInPlace {
		// An empty state means that the path was not inspected, or is unreadable.
		return Blocker{}
	}
	if moves && check.Data.State != pg.DirAbsent {
		return Blocker{
			Code: state.CodeDataDirUnusable, Node: n.Name, Rejected: true, AwaitsApply: true,
			Reason: fmt.Sprintf("the data of node %s cannot move to %s, which is not empty: "+
				"empty it, or choose another data_dir", n.Name, check.DataDir),
		}
	}
	if reason := d.dataDirBlocker(n); !moves && reason != "" {
		return Blocker{Code: state.CodeDataDirUnusable, Node: n.Name, Rejected: true, AwaitsApply: true, Reason: reason}
	}
	size := sizeOnDataDisk(d.obs.Nodes[d.rec.Primary].Report)
	if check.Data.State != pg.DirAbsent || check.FreeSpace == 0 || check.FreeSpace >= size {
		// Existing data needs no clone, and zero means that the free space is unknown.
		return Blocker{}
	}
	return Blocker{
		Code: state.CodeInsufficientSpace, Node: n.Name, Rejected: true,
		Reason: fmt.Sprintf("node %s has %s of free space at %s, and a clone needs %s: "+
			"free some space, or choose another data_dir",
			n.Name, check.FreeSpace.Human(), check.DataDir, size.Human()),
	}
}

// addWarnings warns of effects of a spec change that no step shows, and of changed attributes that no step can apply.
func (d *reviewer) addWarnings() {
	before := d.rec.Spec
	if !d.out.isPreview() {
		return
	}
	d.compareSurvival(before)
	d.warnOfDestinations()
	d.warnOfIsolation()
	if d.rec.SystemID == 0 && d.desired.Bootstrap != nil && d.desired.Postgres.Locale != "" {
		d.out.plan.Remark("restored or adopted data keeps its own locale, so postgres.locale should name that one")
	}
	if before == nil {
		return
	}
	d.warnOfArchiveGap(before)
	for _, title := range redeclared(d.rec, d.written) {
		d.out.warn("%s was declared absent, and declaring it again does not undo its drop: "+
			"to recover data, see ramctrl backup restore and ramctrl backup extract", title)
	}

	if before.Failover.Detect != d.desired.Failover.Detect {
		d.out.warn("failover.detect: each ramd reopens Raft in turn, after long work such as a backup has ended")
	}
	if d.desired.Bootstrap != nil && !reflect.DeepEqual(before.Bootstrap, d.desired.Bootstrap) && d.rec.SystemID != 0 {
		d.out.warn("bootstrap has no effect, because this cluster already has data: to restore a backup, use ramctrl backup restore")
	}
	for _, r := range d.desired.Repositories {
		i := slices.IndexFunc(before.Repositories, func(old spec.Repository) bool { return old.Name == r.Name && old.URL == r.URL })
		stored := slices.ContainsFunc(d.rec.Catalogs[r.Name].Backups, state.CatalogBackup.Useful)
		beginsEncryption := i >= 0 && before.Repositories[i].Encryption == nil && r.Encryption != nil
		if beginsEncryption && stored {
			d.out.warn("the existing backups in repository %s can no longer be restored, because they are not encrypted: "+
				"take a new one with ramctrl backup create", r.Name)
		}
	}
	was := nodesByName(before)
	for _, n := range d.nodes {
		if old, had := was[n.Name]; had && old.Ports.Metrics != n.Ports.Metrics {
			d.out.warn("ports.metrics of node %s takes effect after ramd on that node is restarted with this spec", n.Name)
		}
		if old, had := was[n.Name]; had && old.DataDir != n.DataDir && !hasNoData(d.rec, n.Name) {
			d.out.warn("PostgreSQL's files in %s on node %s are deleted, with their tablespaces and WAL, once the "+
				"clone in the new location works; other files stay there", state.DataDirName(old), n.Name)
		}
	}
}

// compareSurvival sets Plan.Survival, and adds effects for the rows that become worse. before is nil for the first
// spec. The table shows what the cluster survives, such as the loss of a node or a zone. It is set only if it changes.
func (d *reviewer) compareSurvival(before *spec.Cluster) {
	var was survival.Table
	if before != nil {
		sameRules := before.Replication == d.desired.Replication && reflect.DeepEqual(before.Failover, d.desired.Failover)
		if sameRules && reflect.DeepEqual(before.Nodes, d.desired.Nodes) {
			return
		}
		was = survival.Of(d.rec.Topology())
	}
	next := survival.Of(d.topology())
	if !next.Equal(was) {
		d.out.plan.Survival = next
	}
	if before == nil {
		return
	}
	worse := next.Regressions(was, d.rec.Topology())
	if len(worse) == 0 && d.rec.Topology().SurvivesZone() && !d.topology().SurvivesZone() {
		worse = []string{"stops spreading commits and votes over zones"}
	}
	for _, text := range worse {
		d.out.addEffect(Effect{Kind: state.EffectWeakening, Impact: spec.ImpactWeaken, Object: "cluster", Text: text})
	}
}

// warnOfOverrides warns of role and database settings that conflict with the desired spec, except those that are
// already reported as drift.
func (d *reviewer) warnOfOverrides() {
	r := d.obs.Nodes[d.primary.Name].Report
	if r.Diagnostics == nil {
		return
	}
	for _, o := range pgconf.Overrides(d.desired, r.Diagnostics.RoleSettings) {
		if !slices.ContainsFunc(r.Drift, func(x state.Drift) bool { return x.Where == o.Scope && x.Name == o.Name }) {
			d.out.warn("%s", o.Describe())
		}
	}
}

// warnOfIncompatibleHosts adds a warning for each node whose host does not meet the requirements of the databases.
// Collation versions are an example. The node's latest report takes precedence over the reason in the cluster state.
func (d *reviewer) warnOfIncompatibleHosts() {
	for _, n := range d.nodes {
		node := "node " + n.Name
		problem := d.rec.Unfit[n.Name]
		if d.rec.Unfit.Has(n.Name) {
			node += " is unfit to be the primary"
		}
		if found := d.obs.Nodes[n.Name].Report.Databases; found != nil && len(found.Incompatibilities) > 0 {
			problem = state.DescribeIncompatibilities(found.Incompatibilities)
		}
		if problem != "" {
			d.out.warn("%s: %s", node, problem)
		}
	}
}
