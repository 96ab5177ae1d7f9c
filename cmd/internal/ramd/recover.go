package ramd

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/ramd/daemon"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// recoverFlags are the flags of ramd recover.
type recoverFlags struct {
	localRamd
	force, yes, acceptLoss bool
}

func recoverCommand() *cobra.Command {
	var f recoverFlags
	cmd := &cobra.Command{
		Use:   "recover --force-new-cluster --data-dir DIR",
		Short: "Create a new cluster from one node after a majority of the voters is permanently lost",
		Long: `Use this only if the disks of a majority of the voters are lost. If a majority can
be started again, start it instead: then nothing is lost. If a passive site remains, use
ramctrl failover takeover.

Stop ramd on one remaining node and run this command there. It shows the state of this
node and what may be lost, and prompts for confirmation. It then makes this node the only
voter of a new Raft group, starting from this node's copy of the cluster state. It keeps
the old Raft directory under another name. Afterwards run ramd start as usual. The other
nodes rejoin once their ramd data directories have been emptied.

If several nodes remain, use the one with the newest Raft log. This command shows how
recent the log is, so you can run it on each node and decline.

The PostgreSQL data directory is not modified. If this node may lack acknowledged writes, it
becomes the primary only with your consent: give --accept-data-loss here, or run
ramctrl failover --accept-data-loss later. Giving it here also confirms that
PostgreSQL is stopped on the old primary; ramd cannot verify this.`,
		Example: `  ramd recover --force-new-cluster --data-dir /var/lib/ram/demo/a
  ramd recover --force-new-cluster --spec cluster.hcl --node a --yes`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runRecover(cmd, f) },
	}
	f.addFlags(cmd)
	fs := cmd.Flags()
	fs.Lookup("spec").Usage = "the cluster's spec, which must contain this node and has its addresses; with --node it replaces --data-dir"
	fs.BoolVar(&f.force, "force-new-cluster", false, "create a new Raft group with only this node (required)")
	fs.BoolVar(&f.yes, "auto-approve", false, "skip interactive approval")
	fs.BoolVar(&f.yes, "yes", false, "the same as --auto-approve")
	fs.BoolVar(&f.acceptLoss, "accept-data-loss", false, "let this node become the primary although it may lack acknowledged writes")
	fs.StringArrayVar(&f.Vars, "var", nil, "value of a variable in the spec: name=value")
	fs.StringVar(&f.SpecRoot, "spec-root", "", "directory inside which the spec may read modules and files")
	fs.StringArrayVar(&f.VarFiles, "var-file", nil, "file with values of variables in the spec")
	return cmd
}

func runRecover(cmd *cobra.Command, f recoverFlags) error {
	if !f.force {
		return errUsage{errors.New("ramd recover creates a new cluster from this node alone: confirm that with --force-new-cluster")}
	}
	dir, err := f.findDataDir()
	if err != nil {
		return err
	}
	r, err := openRecovery(dir, f)
	if err != nil {
		return err
	}
	defer r.close()
	out := cmd.OutOrStdout()
	if r.oldGroup.OnlyVoter() {
		fmt.Fprintf(out, "Node %s is the only voter of cluster %s: there is nothing to recover. Run ramd start.\n",
			r.self.Name, r.oldGroup.Cluster)
		return nil
	}
	if err := r.checkOthersAreDown(cmd.Context()); err != nil {
		return err
	}
	r.show(out)
	if err := confirm(cmd.InOrStdin(), out, r.oldGroup.Cluster, f.yes); err != nil {
		return err
	}
	done, err := r.createGroup()
	if err != nil {
		return err
	}
	done.show(out)
	return nil
}

// recovery creates a new Raft group from the state of one node.
type recovery struct {
	dataDir  string
	oldGroup *raftstore.Recovery
	record   *state.Record
	// self is this node in the new cluster state. createGroup sets its incarnation.
	self       state.Member
	acceptLoss bool
	started    time.Time
	release    func()
}

// openRecovery reads the state of this node. It rejects a directory that is in use or never belonged to a member, and
// the spec of another cluster. The caller must close the recovery.
func openRecovery(dir string, f recoverFlags) (_ *recovery, err error) {
	if err := checkRecoverable(dir); err != nil {
		return nil, err
	}
	// The directory is locked before it is read. Its node is not known yet.
	release, err := daemon.LockDataDir(dir, daemon.Start{Spec: &spec.Cluster{}, Node: spec.Node{Name: f.Node}})
	if err != nil {
		return nil, err
	}
	r := &recovery{dataDir: dir, acceptLoss: f.acceptLoss, started: time.Now().UTC(), release: release}
	defer func() {
		if err != nil {
			r.close()
		}
	}()
	m := statestore.NewFSM()
	r.oldGroup, err = raftstore.OpenForRecovery(filepath.Join(dir, "raft"), buildinfo.Version, m, zerolog.Nop())
	if err != nil {
		return nil, fmt.Errorf("nothing can be recovered from %s: %w", dir, err)
	}
	r.record = m.Record()
	// This ramd would not start with the recovered state.
	if err := state.CheckRemovedFeatures(r.record); err != nil {
		return nil, err
	}
	return r, r.identify(f.Options)
}

func (r *recovery) close() {
	if r.oldGroup != nil {
		_ = r.oldGroup.Close()
	}
	r.release()
}

// checkRecoverable rejects a directory that is not ramd's, before anything is written to it. It also rejects any user
// but the directory's owner, because ramd could not read the files that another user creates.
func checkRecoverable(dir string) error {
	info, err := os.Stat(filepath.Join(dir, "raft"))
	if errors.Is(err, fs.ErrNotExist) {
		// An interrupted recovery may have left the directory under its temporary name.
		info, err = os.Stat(filepath.Join(dir, "raft.recovering"))
	}
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s holds no state of a ramd: use the --data-dir that ramd was started with", dir)
	}
	if err != nil {
		return err
	}
	if owner := info.Sys().(*syscall.Stat_t).Uid; int(owner) != os.Geteuid() {
		return fmt.Errorf("%s belongs to the user with ID %d: run ramd recover as the user that ramd runs as", dir, owner)
	}
	return nil
}

// identify sets self, taking the addresses from the spec if one was given, and otherwise from the cluster state.
func (r *recovery) identify(o daemon.Options) error {
	name, cluster := r.oldGroup.Self.Name, r.oldGroup.Cluster
	if o.Node != "" && o.Node != name {
		return fmt.Errorf("the data directory %s belongs to node %s, not %s: check --node and --data-dir", r.dataDir, name, o.Node)
	}
	if !r.record.Formed() {
		return fmt.Errorf("nothing can be recovered from %s: the Raft log of node %s does not contain a cluster; "+
			"run ramd recover on another node", r.dataDir, name)
	}
	if r.oldGroup.Self.Address == "" {
		return fmt.Errorf("node %s is not a member of the Raft group in its own log: run ramd recover on another node", name)
	}
	r.self = r.record.Members[name]
	if o.SpecPath != "" {
		o.Node = name
		s, err := o.Read(context.Background())
		if err != nil {
			return err
		}
		if s.Spec.Name != cluster {
			return fmt.Errorf("%s is the spec of cluster %q, but %s belongs to cluster %q: check --spec and --data-dir",
				o.SpecPath, s.Spec.Name, r.dataDir, cluster)
		}
		// The incarnation, the ID of the new Raft directory, is not known yet.
		r.self = daemon.MemberOf(s.Node, "", r.started)
	}
	if r.self.Name == "" {
		return fmt.Errorf("the state of this node does not contain its own addresses (node %s): "+
			"give the --spec that its ramd was started with", name)
	}
	r.self.JoinedAt = r.started
	return nil
}

// checkOthersAreDown returns an error if another member responds. That member would stay in the old group, and a
// majority of such members would have their own primary.
func (r *recovery) checkOthersAreDown(ctx context.Context) error {
	for _, m := range r.others() {
		addr := transport.Address(m.Host, m.APIPort)
		h, err := nodeInfo(ctx, addr)
		if err == nil && h.HasState && h.Cluster == r.oldGroup.Cluster {
			return fmt.Errorf("node %s at %s is not lost: its ramd responds as a member of the cluster. "+
				"If a majority of the voters can run, do not recover anything: run ramd start here. "+
				"Otherwise run ramd stop --postgres on that host, and move raft and identity.json out of ramd's data "+
				"directory there before you start ramd again, so that it joins as a new member",
				m.Name, addr)
		}
	}
	return nil
}

// others returns the other members of the cluster, sorted by name.
func (r *recovery) others() []state.Member {
	var list []state.Member
	for _, name := range slices.Sorted(maps.Keys(r.record.Members)) {
		if name != r.oldGroup.Self.Name {
			list = append(list, r.record.Members[name])
		}
	}
	return list
}

// confirm requires the operator to type the name of the cluster, unless yes is set.
func confirm(in io.Reader, out io.Writer, cluster string, yes bool) error {
	if yes {
		return nil
	}
	if file, ok := in.(*os.File); !ok || !term.IsTerminal(int(file.Fd())) {
		return errors.New("nothing was changed: run this on a terminal, or with --yes")
	}
	return promptForName(in, out, cluster)
}

func promptForName(in io.Reader, out io.Writer, cluster string) error {
	fmt.Fprintf(out, "\nType the name of the cluster (%s) to continue: ", cluster)
	resp, err := bufio.NewReader(in).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if strings.TrimSpace(resp) != cluster {
		return errors.New("nothing was changed, because that is not the cluster's name")
	}
	return nil
}

// createGroup creates the new group. It writes the new identity before activating the group: if the process is killed
// in between, this node cannot communicate with any other, and ramd recover can be run again.
func (r *recovery) createGroup() (recoveryResult, error) {
	next, id, err := r.prepare()
	if err != nil {
		return recoveryResult{}, err
	}
	kept, err := r.replaceIdentity(id)
	if err != nil {
		return recoveryResult{}, err
	}
	aside, err := next.Activate()
	if err != nil {
		return recoveryResult{}, err
	}
	return recoveryResult{recovery: r, id: next.Self.ID(), oldRaftDir: aside, oldIdentityFile: kept}, nil
}

// prepare writes the new group next to the old one without activating it, and returns it with its new identity.
func (r *recovery) prepare() (*raftstore.NewGroup, peer.Identity, error) {
	id, err := peer.LoadIdentity(r.dataDir)
	if err != nil {
		return nil, id, err
	}
	id = peer.Identity{
		// The new ID and token lock out the members of the old group. PostgreSQL's system identifier stays.
		ClusterID: peer.NewSecret()[:16], PeerToken: peer.NewSecret(), SystemID: cmp.Or(r.record.SystemID, id.SystemID),
	}
	next, err := r.oldGroup.CreateGroup(transport.Address(r.self.Host, r.self.RaftPort), func(self raftstore.Member) ([]byte, error) {
		member := r.self
		member.Incarnation = self.Incarnation
		rec, err := recoveredRecord(r.record, member, id, r.started, r.acceptLoss)
		if err != nil {
			return nil, err
		}
		return json.Marshal(rec)
	})
	return next, id, err
}

// replaceIdentity saves the new identity and keeps the old one in the returned file. An old identity that does not
// match the cluster state is left over from an interrupted recovery, and is not kept.
func (r *recovery) replaceIdentity(id peer.Identity) (kept string, err error) {
	kept = filepath.Join(r.dataDir, "identity-"+r.record.ClusterID+".json")
	old, err := peer.LoadIdentity(r.dataDir)
	if err != nil {
		return "", err
	}
	if old.ClusterID == r.record.ClusterID {
		if err := os.Link(peer.IdentityPath(r.dataDir), kept); err != nil && !errors.Is(err, fs.ErrExist) {
			return "", fmt.Errorf("keep a copy of the old identity.json: %w", err)
		}
	}
	if err := id.Save(r.dataDir); err != nil {
		return "", fmt.Errorf("save the new identity.json: %w", err)
	}
	return kept, nil
}
