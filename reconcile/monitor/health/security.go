package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// CertificateExpiring is an operator-supplied certificate that must be replaced.
const CertificateExpiring state.ConditionCode = "certificate_expiring"

var securityRules = []rule{
	{
		code:    "certificate_expired",
		meaning: "A certificate of ramd or PostgreSQL has expired.",
		remedy:  "Replace the file; no restart is needed. If ramd issued the certificate, check that host's clock.",
		onNode:  checkExpiry, reason: state.CodeCertificateExpired,
	},
	{
		code:    CertificateExpiring,
		meaning: "One of your own certificates expires within ten days, or cannot be loaded.",
		remedy:  "Replace the file; no restart is needed. If ramd issued the certificate, check that host's clock.",
		onNode:  checkOwnCertificate, delay: retryDelay, uncertain: repeatsExpiry,
	},
	{
		code:      "tls_off",
		meaning:   "One node keeps the cluster from encrypting the connections between its servers.",
		remedy:    "[Install a build with OpenSSL](messages.md#connections-between-the-nodes-are-not-encrypted).",
		onCluster: checkTLS, delay: longDelay,
	},
	{
		code:      "cluster_key",
		meaning:   "The hosts have different cluster keys, or a change of the key is incomplete.",
		remedy:    "Give every host the same, complete key file, as the message describes.",
		onCluster: checkKeys, beforeSpec: true, delay: time.Hour, // an operator copies a new key manually
	},
	{
		code:      "password_key",
		meaning:   "A host's cluster key file, or a password in the spec, does not match the cluster's key for passwords.",
		remedy:    "Restore the file, or complete the [rotation](access.md#encrypted-passwords).",
		onCluster: checkPasswordKeys, delay: longDelay,
	},
}

func checkOwnCertificate(n node) List {
	if repeatsExpiry(n) {
		return nil
	}
	return warning(n.view.Report.CertificateProblem, "replace that file; no restart is needed")
}

// repeatsExpiry reports whether the problem of a node's certificate is an expiry that checkExpiry reports.
func repeatsExpiry(n node) bool {
	r := n.view.Report
	return slices.ContainsFunc(r.Certificates, func(c state.Certificate) bool {
		return c.Expired && c.Use == r.ExpiringCertificate
	})
}

func checkExpiry(n node) (found List) {
	for _, c := range n.view.Report.Certificates {
		if !c.Expired {
			continue
		}
		remedy := "replace that file"
		if c.File == "" { // ramd should have renewed it
			remedy = "check the host's clock, and " + seeLogs(n.name)
		}
		message := fmt.Sprintf("the certificate %s expired on %s", cmp.Or(c.File, "for "+string(c.Use)),
			c.NotAfter.Format(time.DateTime))
		found = append(found, failure(message, remedy).about(string(c.Use))...)
	}
	return found
}

func checkTLS(c *cluster) List {
	for _, n := range c.nodes {
		problem := n.view.Report.TLSProblem
		// The spec requires ramd to set up TLS, but it has not been turned on for this node, because of its problem.
		if problem != "" && c.rec.Assignments[n.name].TLS == state.TLSOff && c.rec.Spec.ManagesTLS() {
			return warning("CONNECTIONS BETWEEN THE NODES ARE NOT ENCRYPTED because of node "+n.name+": "+problem, "")
		}
	}
	return nil
}

// checkKeys reports the nodes that could not rejoin after losing their disk, because they lack the current cluster key,
// and the nodes that still have the previous key. When all have only the new key, the CA has to follow it.
func checkKeys(c *cluster) List {
	rec, obs := c.rec, c.obs
	var (
		without     []string // the nodes that have no key
		behind      []string // the nodes whose current key another node has replaced
		keeping     []string // the nodes that also have a previous key
		unreachable bool
	)
	ids := map[string]bool{}      // of the current keys
	previous := map[string]bool{} // the IDs of the previous keys
	members := slices.Sorted(maps.Keys(rec.Members))
	for _, name := range members {
		v := obs.Nodes[name]
		switch {
		case !v.Reachable:
			unreachable = true
		case v.Report.KeyID == "":
			without = append(without, name)
		default:
			ids[v.Report.KeyID] = true
			if v.Report.PreviousKeyID != "" {
				previous[v.Report.PreviousKeyID] = true
				keeping = append(keeping, name)
			}
		}
	}
	for _, name := range members {
		if v := obs.Nodes[name]; v.Reachable && previous[v.Report.KeyID] {
			behind = append(behind, name)
		}
	}
	file := "/etc/ram/" + rec.Cluster + ".key"
	switch {
	case len(ids) == 0:
		// No reachable node has a key, so there is nothing to compare.
		return nil
	case len(without) > 0:
		return warning(have(without)+" no cluster key",
			"copy the file of another host, usually "+file+", to "+theirHosts(without)+", and restart ramd there")
	case len(ids) == 2 && len(behind) > 0:
		return warning(have(behind)+" the old cluster key", "copy the latest file, usually "+file+", to "+theirHosts(behind))
	case len(ids) > 1:
		return warning("the nodes have different cluster keys", "copy the latest file, usually "+file+", to every host")
	case len(keeping) > 0 && !unreachable:
		// An unreachable node might have only the old key, so the advice to drop it waits until all nodes report.
		return warning("all nodes have the new cluster key, and "+have(keeping)+" the old one too; a host that joins with a "+
			"copy of their key file would still trust the old key",
			"run ramctrl secrets keygen --drop-old "+file+" on "+theirHosts(keeping))
	case !ids[rec.Secrets.CA.KeyID] && !rec.Rotation.InProgress():
		return warning("the CA in ca.crt does not belong to the current cluster key, so clients would reject a rebuilt "+
			"cluster, and holders of an earlier key may be able to impersonate the servers",
			"run ramctrl secrets rotate, and give clients the new ca.crt")
	}
	return nil
}

// checkPasswordKeys is needed because the running cluster uses the copy of the key in the cluster state. A lost key
// would otherwise be noticed only after a restore. It also reports the passwords that a retired key still decrypts.
func checkPasswordKeys(c *cluster) (found List) {
	var lacking, retired []string
	for _, n := range c.reachable {
		if n.view.Report.LacksPasswordKey {
			lacking = append(lacking, n.name)
		}
		retired = append(retired, n.view.Report.RetiredPasswords...)
	}
	if len(lacking) > 0 && slices.ContainsFunc(c.rec.Spec.Roles, func(r spec.Role) bool { return r.Password != "" }) {
		found = warning(have(lacking)+" a cluster key file with another key for passwords than the cluster's, so a cluster "+
			"restored with it may be unable to decrypt the spec",
			"give every host the latest file; if that has a new key for passwords, then run ramctrl secrets rotate")
	}
	if len(retired) == 0 {
		return found
	}
	slices.Sort(retired)
	message := "a retired key can decrypt the passwords of these roles: " + strings.Join(slices.Compact(retired), ", ")
	return append(found, warning(message, "encrypt a new password for each with ramctrl secrets encrypt, and apply the spec")...)
}

func have(nodes []string) string {
	if len(nodes) == 1 {
		return "node " + nodes[0] + " has"
	}
	return "nodes " + strings.Join(nodes, ", ") + " have"
}

func theirHosts(nodes []string) string {
	if len(nodes) == 1 {
		return "its host"
	}
	return "their hosts"
}
