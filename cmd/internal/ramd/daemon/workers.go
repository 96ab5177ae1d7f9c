package daemon

import "github.com/ramhq/ram/cmd/internal/node/local"

// listWorkers returns the background loops of this node. The loops of Raft, the agent and the leader are not workers:
// they decide, and some of them end the membership.
func (m *membership) listWorkers() []local.Worker {
	workers := []local.Worker{
		local.Loop(m.saveSecrets), local.Loop(m.watchFiles), local.Loop(m.watchSpecFiles), local.Loop(m.watchHostNames),
		local.Loop(m.copySamples), m.links, m.paths,
	}
	if m.host != nil {
		workers = append(workers, m.host.Workers()...)
		workers = append(workers, local.Loop(m.watchSharing), m.prover, m.pooler, m.endpoint)
		workers = append(workers, local.Loop(m.watchRemovedFeatures))
	}
	for _, f := range m.features {
		workers = append(workers, f.Workers...)
	}
	return workers
}
