package state

import (
	"errors"
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// ProvenanceKind names one of the states of a Provenance.
type ProvenanceKind string

const (
	// ProvenanceCreated is a directory that ram creates, from Data.Source.
	ProvenanceCreated ProvenanceKind = ""
	// ProvenanceAdopted is the directory of a server that was created outside ram. The state outlasts the adoption, and
	// ends when a clone, a restore or a major upgrade replaces the directory.
	ProvenanceAdopted ProvenanceKind = "adopted"
)

// Provenance identifies the creator of a data directory. To change it, replace the whole value with the result of
// Adoption.Origin, or with the zero Provenance, which is ProvenanceCreated.
type Provenance struct {
	Kind ProvenanceKind `json:"kind,omitempty"`
	// Adoption is required for ProvenanceAdopted, and otherwise nil.
	Adoption *Adoption `json:"adoption,omitempty"`
}

func (o Provenance) validate() error {
	switch {
	case o.Kind != ProvenanceCreated && o.Kind != ProvenanceAdopted:
		return fmt.Errorf("unknown origin %q", o.Kind)
	case (o.Kind == ProvenanceAdopted) != (o.Adoption != nil):
		return fmt.Errorf("the origin %q must describe a server if and only if it adopts one", o.Kind)
	case o.Kind == ProvenanceAdopted && o.Adoption.SystemID == 0:
		return errors.New("the adopted server has no system identifier")
	}
	return nil
}

// Adoption identifies an existing server to adopt. The server is restarted in place, on its own data directory.
type Adoption struct {
	SystemID pg.SystemID `json:"system_id"`
	// Superuser is a superuser role. The operating system user that runs PostgreSQL can connect as this role without a
	// password.
	Superuser string `json:"superuser"`
	// PreviousSlot is the replication slot that a standby used before the adoption, if any. The nodes drop it once
	// the standby uses its new slot, and the field is then cleared.
	PreviousSlot string `json:"previous_slot,omitempty"`
	// KeepUpstreamTerm is the term in which a standby keeps its original primary_conninfo and slot, because the
	// adoption of its primary is pending or recent. Zero means none.
	KeepUpstreamTerm uint64 `json:"keep_upstream_term,omitempty"`
	// SyncStandbys is set for a primary that used synchronous replication. That many standbys, of any name, must
	// acknowledge each commit until the first sync set, which requires ram's application names, takes effect.
	SyncStandbys int `json:"sync_standbys,omitempty"`
	// SwitchoverTo is the standby that replaces a primary, which then stops instead of restarting. It is empty if the
	// primary keeps its role.
	SwitchoverTo string `json:"switchover_to,omitempty"`
	// Run is the latest run that had started when the adoption was assigned. If the server fails to start, a later run
	// retries the adoption.
	Run uint64 `json:"run,omitempty"`
}

// Origin returns ProvenanceAdopted with these parameters.
func (d Adoption) Origin() Provenance { return Provenance{Kind: ProvenanceAdopted, Adoption: &d} }

// Adoption returns the parameters of ProvenanceAdopted, or nil. The caller must not modify them.
func (a Assignment) Adoption() *Adoption { return a.Data.Origin.Adoption }

// BeingAdopted reports whether a node has an externally created server in a cluster whose adoption is incomplete. Once
// the cluster has a system identifier, failover is enabled and the server is managed like any other. The server is then
// never rolled back, because with its previous configuration it would run without a lease.
func (a Assignment) BeingAdopted() bool {
	return a.Data.Origin.Kind == ProvenanceAdopted && a.SystemID == 0
}

// KeepsOriginalUpstream reports whether an adopted standby replicates with its original primary_conninfo and slot.
func (a Assignment) KeepsOriginalUpstream() bool {
	return a.Adoption() != nil && a.Adoption().KeepUpstreamTerm == a.Term && a.Upstream() != nil
}

// StepsDown reports whether an adopted primary must stop and stay down so that a standby can replace it. If no standby
// can take over, the leader permits the primary to start again.
func (a Assignment) StepsDown() bool {
	hasSuccessor := a.Adoption() != nil && a.Adoption().SwitchoverTo != ""
	return a.Role() == RolePrimary && hasSuccessor && a.Grant.StartPermit == 0
}

// ExistingData returns the existing cluster that the spec adopts, or nil if ram creates the data.
func ExistingData(c *spec.Cluster) *Adoption {
	if c == nil || c.Bootstrap == nil || c.Bootstrap.Existing == nil {
		return nil
	}
	existing := c.Bootstrap.Existing
	id, err := pg.ParseSystemID(existing.SystemIdentifier)
	if err != nil {
		return nil // rejected by spec validation
	}
	return &Adoption{SystemID: id, Superuser: existing.Superuser}
}
