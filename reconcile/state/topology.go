package state

import "github.com/ramhq/ram/spec"

// Topology returns the topology of the current spec. Its methods must not be called while Spec is nil.
func (r *Record) Topology() spec.Topology { return r.TopologyOf(r.Spec) }

// TopologyOf returns the topology that this cluster has with the spec c.
func (r *Record) TopologyOf(c *spec.Cluster) spec.Topology {
	return c.Topology().InSite(r.activeSiteIn(c))
}
