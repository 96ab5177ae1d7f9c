package sim

import "slices"

// AllowCorrelatedFaults makes Run also fail whole zones and sites, and the links between them.
func (w *World) AllowCorrelatedFaults() {
	each := func(domain func(*World, *host) []*host, inject func(*World, *host)) func(*World, *host) {
		return func(w *World, h *host) {
			for _, o := range domain(w, h) {
				inject(w, o)
			}
		}
	}
	w.enabledFaults = append(w.enabledFaults,
		faultKind{"zone dies", 2, each((*World).zoneOf, (*World).crashHost)},
		faultKind{"zone starts", 4, each((*World).zoneOf, (*World).startHost)},
		faultKind{"site dies", 1, each((*World).siteHosts, (*World).crashHost)},
		faultKind{"site starts", 4, each((*World).siteHosts, (*World).startHost)},
		faultKind{"link between zones stalls", 2, func(w *World, h *host) {
			w.stallLink(h, w.hosts[w.random.IntN(len(w.hosts))])
		}},
	)
}

// siteHosts returns the hosts in the site of h.
func (w *World) siteHosts(h *host) (hosts []*host) {
	own, _ := w.first.Node(h.name)
	for _, n := range w.first.SiteNodes(own.Site) {
		hosts = append(hosts, w.byName[n.Name])
	}
	return hosts
}

// zoneOf returns the hosts in the zone of h.
func (w *World) zoneOf(h *host) []*host {
	own, _ := w.first.Node(h.name)
	return slices.DeleteFunc(w.siteHosts(h), func(o *host) bool {
		n, _ := w.first.Node(o.name)
		return n.Zone != own.Zone
	})
}

// stallLink blocks all packets between the zones of two hosts.
func (w *World) stallLink(one, other *host) {
	w.logf("FAULT the link between the zones of %s and %s stalls", one.name, other.name)
	for _, a := range w.zoneOf(one) {
		for _, b := range w.zoneOf(other) {
			w.blocked[[2]string{a.name, b.name}], w.blocked[[2]string{b.name, a.name}] = true, true
		}
	}
}

// transferLeadership hands the leadership to another host, and reports whether that was possible.
func (w *World) transferLeadership(from, to *host) bool {
	if !w.connected(from.name, to.name) || !w.electable(to) {
		return false
	}
	from.ramd.leadership = nil
	to.becomeLeader()
	return true
}

// checkZones checks that a write that the primary acknowledges is in another zone, unless the status shows otherwise.
func (w *World) checkZones(p *host, a ack) {
	rec := w.Record
	if p.name != rec.Primary || w.dataLost || !rec.Topology().SurvivesZone() {
		return
	}
	local := rec.Topology().InZoneOf(p.name)
	hasItElsewhere := func(h *host) bool { return !local[h.name] && (h.has(a) || h.store.has(a)) }
	if rec.SingleZone() == "" && !slices.ContainsFunc(w.hosts, hasItElsewhere) {
		w.violation("%s acknowledges write %d, which no other zone has", p.name, a.id)
	}
}
