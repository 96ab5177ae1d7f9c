package state

import (
	"errors"
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// Role is the assigned or observed role of a node.
type Role string

const (
	RoleUnknown Role = "unknown"
	RolePrimary Role = "primary"
	RoleStandby Role = "standby"
	RoleWitness Role = "witness"
	// RoleRetired is for nodes that are being removed: they stop PostgreSQL and rename its data
	// directory.
	RoleRetired Role = "retired"
)

// Assignment is the desired state of one node. The leader issues it, and the node's agent converges on it; the leader
// never sends individual commands. The zero Assignment requests nothing.
//
// It has four parts: the duty of the server, the data directory, the agent's task, and the configuration.
type Assignment struct {
	// Serial is the version of this node's assignment. The leader also reissues an unchanged assignment with a new
	// serial to revert manual changes. The agent writes the serial into the PostgreSQL configuration, so that a running
	// server shows which version it has loaded.
	Serial uint64 `json:"serial" compare:"-"`
	// Node is the name of the node that this assignment is for.
	Node string `json:"node" compare:"-"`
	// Term is the term of the primary that this assignment belongs to.
	Term uint64 `json:"term"`
	// SystemID is the system identifier that the data directory must have. It is zero only before the
	// first node has been initialized.
	SystemID pg.SystemID `json:"system_id,omitempty"`

	Duty   Duty `json:"duty"`
	Data   Data `json:"data"`
	Task   Task `json:"task,omitzero"`
	Config `json:"config"`

	Grant Grant `json:"grant,omitzero" compare:"-"`
	// Restart is the Serial at which a restart was last requested. A server that was started for a lower serial is
	// restarted.
	Restart uint64 `json:"restart,omitempty"`
}

// Validate returns an error if the assignment is not one of the defined states. Transition rejects such an assignment,
// and so does an agent, to which a newer leader may send one.
func (a Assignment) Validate() error {
	if up := a.Upstream(); up != nil && up.Node == a.Node {
		return errors.New("the node is its own upstream")
	}
	if max(a.Grant.StartPermit, a.Restart) > a.Serial {
		return errors.New("a start or restart is permitted for a later serial")
	}
	if a.TLS < TLSOff || a.TLS > TLSRequired {
		return fmt.Errorf("unknown TLS phase %d", a.TLS)
	}
	if a.Spools() && !a.Data.Spooled() {
		return fmt.Errorf("a spool requires the data state %s", DataSpooled)
	}
	return errors.Join(a.Duty.validate(), a.Data.validate(a.Duty.Kind), a.Task.validate(a))
}

// Grant is the latest grant of the primary role to a node. It outlives DutyPrimary, because the next failover must
// determine whether it was used.
type Grant struct {
	// StartPermit is the Serial at which the leader last permitted the server to start or be promoted as the primary.
	// Each permit is valid for one start: an agent never restarts a primary based on remembered state.
	StartPermit uint64 `json:"start_permit,omitempty"`
	// ColdStartID is that of the report on which StartPermit is based.
	ColdStartID string `json:"cold_start_id,omitempty"`
	// Timeline is the timeline that a promotion must create. A timeline ID is never used twice in a cluster, even if
	// the server that was to create it never reported again.
	Timeline pg.Timeline `json:"timeline,omitempty"`
	// PromoteLSN is the position that a standby had replayed when it was chosen as the primary. The standby is not
	// promoted until it has replayed that far, for example after a restart. The value stays until the node follows
	// another primary. Zero for none.
	PromoteLSN pg.LSN `json:"promote_lsn,omitempty"`
	// ResumeLSN is the position before which the primary commits nothing; zero for none. A logical consumer may have
	// received the old primary's WAL up to there, and would skip the commits that precede its position.
	ResumeLSN pg.LSN `json:"resume_lsn,omitempty"`
}

// Config is the configuration of a node's server: its location, its files and its replication slots.
type Config struct {
	Server Server `json:"server"`
	// Settings are the parameters of postgresql.conf, except for host-specific paths.
	Settings map[string]string `json:"settings,omitempty"`
	HBA      []string          `json:"hba,omitempty"`
	// Ident are the lines of pg_ident.conf that come from the spec.
	Ident []string `json:"ident,omitempty"`
	// DriftPolicy selects the manual changes that are kept when the files are written; nil keeps none.
	DriftPolicy *spec.Drift `json:"drift_policy,omitempty"`
	// TLS determines how the server and its connections to other nodes use TLS.
	TLS TLSPhase `json:"tls,omitempty"`
	// TLSCAFile contains the CAs of the server certificates. It is empty if ramd issues the certificates.
	TLSCAFile string `json:"tls_ca_file,omitempty"`
	// Slots are the physical replication slots that the node keeps, sorted: one for each other node, and
	// those that the spec declares.
	Slots []string `json:"slots,omitempty"`
	// LogicalSlots are the logical replication slots that the spec declares. The primary creates each of them once.
	LogicalSlots []spec.Slot `json:"logical_slots,omitempty"`
	// ProtectedSlots are the logical slots that the node keeps, sorted by name. On a standby they are copies.
	ProtectedSlots []pg.SlotDefinition `json:"protected_slots,omitempty"`
	// DropSlots are slots that the node must no longer have, sorted. Each stays in the list until the node has dropped
	// it.
	DropSlots []string `json:"drop_slots,omitempty"`
	// AbsentSlots are physical slots of the spec that were dropped on the primary, and that the drift policy does not
	// re-create. They are not in Slots. Every node has the list, so that it survives a failover.
	AbsentSlots []string `json:"absent_slots,omitempty"`
	// DropUndeclaredSlots is set if a standby drops the slots that the spec does not declare.
	DropUndeclaredSlots bool `json:"drop_undeclared_slots,omitempty"`
	// StopReceiver is set if an operator has stopped the node's replication, so that it has no primary_conninfo.
	StopReceiver bool `json:"stop_receiver,omitempty"`
	// Delay is the time by which a delayed standby postpones the replay of each commit; zero for other nodes.
	Delay spec.Duration `json:"delay,omitempty"`
}

// VerifiesServers reports whether there are data nodes, and all of them have reached TLSVerified.
func (r *Record) VerifiesServers() bool {
	verifies := false
	for _, a := range r.Assignments {
		if a.HoldsData() {
			if a.TLS < TLSVerified {
				return false
			}
			verifies = true
		}
	}
	return verifies
}

// Server locates a node's PostgreSQL installation, data directory, WAL and port.
type Server struct {
	Version int    `json:"version"`
	BinDir  string `json:"bin_dir,omitempty"`
	User    string `json:"user,omitempty"`
	DataDir string `json:"data_dir,omitempty"`
	WALDir  string `json:"wal_dir,omitempty"`
	Host    string `json:"host"`
	Port    int    `json:"port"`
}

// ServerOf returns the Server that the spec defines for a node.
func ServerOf(c *spec.Cluster, n spec.Node) Server {
	return Server{
		Version: c.Postgres.Version, BinDir: c.Postgres.BinDir, User: c.Postgres.User,
		DataDir: n.DataDir, WALDir: c.WALDirOf(n), Host: n.Host, Port: n.Ports.Postgres,
	}
}

// Upstream is the server that a standby replicates from. Use UpstreamOf to assign one.
type Upstream struct {
	Node string `json:"node"`
	Host string `json:"host"`
	Port int    `json:"port"`
	Slot string `json:"slot"`
}

// UpstreamOf returns the upstream of a standby, given that node and the address at which it accepts connections.
func UpstreamOf(standby, node, host string, port int) *Upstream {
	return &Upstream{Node: node, Host: host, Port: port, Slot: pg.SlotName(standby)}
}

// PermitStart issues a StartPermit for the assignment's Serial, based on a report of its node.
func (a *Assignment) PermitStart(r Report) {
	a.Grant.StartPermit = a.Serial
	a.Grant.ColdStartID = r.ColdStartID
}

// MayStart reports whether the server may be started as a primary, given the last permit that was used.
func (a Assignment) MayStart(usedPermit uint64) bool {
	return usedPermit < max(a.Grant.StartPermit, a.Restart)
}

// MayStartAfter is like MayStart, but also takes a Report.ColdStartID. After a cold start, the host's record of used
// permits cannot be trusted and its data must be checked. Only a StartPermit that is based on a report of the same ramd
// process is then valid (S4).
func (a Assignment) MayStartAfter(usedPermit uint64, coldStartID string) bool {
	if coldStartID != "" {
		return coldStartID == a.Grant.ColdStartID && usedPermit < a.Grant.StartPermit
	}
	return a.MayStart(usedPermit)
}

// MissesPromoteLSN reports whether a running standby has reached the end of its valid WAL before PromoteLSN.
func (a Assignment) MissesPromoteLSN(s pg.Server) bool {
	replayEnded := s.State == pg.ServerRunning && s.Recovery && !s.Replaying()
	// If the standby accepts no connections, its agent finds the end of the WAL by reading it.
	endFound := s.AwaitsSnapshot() && s.AllWALRead
	replayed := replayEnded || endFound
	return replayed && s.ReplayLSN < a.Grant.PromoteLSN
}

// DamagedUpTo returns the former end of a standby's WAL if the standby can no longer replay that far, and zero
// otherwise.
func (a Assignment) DamagedUpTo(s pg.Server) pg.LSN {
	if a.MissesPromoteLSN(s) {
		return max(s.DamagedUpTo, a.Grant.PromoteLSN)
	}
	return s.DamagedUpTo
}

// UnprovenWAL describes a node whose pg.DataDirectory.Standing is not pg.WALProven.
const UnprovenWAL = "its WAL has not been shown to be the cluster's"

// NeedsRewind reports whether a stopped data directory must pass rejoin.Verify before it can start as a standby (S11).
// The verdict is often a rewind, but the directory may also follow unchanged. For a clone, the agent reports
// Problem.Impossible; see cloneReason in package planner.
func NeedsRewind(a Assignment, d pg.DataDirectory) bool {
	if a.KeepsOwnHistory() {
		return false // the node's WAL is to become the cluster's history
	}
	if d.Standing == pg.WALUnproven {
		return true
	}
	if d.IsShutDownAt(a.Duty.Replay.HandedOver) {
		return false // the node wrote its WAL under a grant, and its successor was chosen with all of that WAL
	}
	// The server has run as a primary, or has received more WAL than the new primary did.
	mayHaveDiverged := d.WasPrimary() || a.Duty.Follow.Rewind
	return mayHaveDiverged && d.RewoundForTerm != a.Term
}

// MustMoveWAL reports whether the WAL of a data directory is not in the assigned Server.WALDir. The agent moves it
// before the next start. The files of a server are left in place until its adoption is complete.
func MustMoveWAL(a Assignment, d pg.DataDirectory) bool {
	return d.State == pg.DirCluster && !d.HasWALIn(a.Server.WALDir) && !a.BeingAdopted()
}

var equalAssignments = newEqual[Assignment]()

// Equal reports whether two assignments request the same state. It ignores the fields with the tag `compare:"-"`. Apart
// from Serial and Node, these change only with a decision about the primary, and such a decision always issues a new
// assignment.
func (a Assignment) Equal(b Assignment) bool { return equalAssignments(&a, &b) }

// Intern returns like if the two lists are equal, and list otherwise. Nodes thereby share the memory of equal lists,
// which also makes EqualLists fast.
func Intern(list, like []string) []string {
	if EqualLists(list, like) {
		return like
	}
	return list
}

// EqualLists reports whether two lists, which are often the same slice, have the same elements.
func EqualLists(a, b []string) bool {
	if len(a) != len(b) {
		return false
	}
	sameSlice := len(a) == 0 || &a[0] == &b[0]
	return sameSlice || slices.Equal(a, b)
}
