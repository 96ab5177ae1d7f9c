package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// keyWarnings lists the nodes that could not rejoin after losing their disk, because they lack the current cluster key,
// and the nodes that still have the previous key. When all have only the new key, the CA has to follow it.
func keyWarnings(rec *state.Record, obs state.Observed) []string {
	var without, behind, keeping []string
	ids, previous, unreachable := map[string]bool{}, map[string]bool{}, false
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
		return nil
	case len(without) > 0:
		return []string{
			fmt.Sprintf("%s no cluster key: copy the file of another host, usually %s, to %s, and restart ramd there",
				have(without), file, theirHosts(without)),
		}
	case len(ids) == 2 && len(behind) > 0:
		return []string{
			fmt.Sprintf("%s the old cluster key: copy the latest file, usually %s, to %s", have(behind), file,
				theirHosts(behind)),
		}
	case len(ids) > 1:
		return []string{fmt.Sprintf("the nodes have different cluster keys: copy the latest file, usually %s, to every host", file)}
	case len(keeping) > 0 && !unreachable:
		return []string{
			fmt.Sprintf("all nodes have the new cluster key, and %s the old one too; a host that joins with a copy "+
				"of their key file would still trust the old key: run ramctrl keygen --drop-old %s on %s", have(keeping), file,
				theirHosts(keeping)),
		}
	case !ids[rec.Secrets.CA.KeyID] && !rec.Rotation.InProgress():
		return []string{
			"the CA in ca.crt does not belong to the current cluster key, so clients would reject a rebuilt cluster, and " +
				"holders of an earlier key may be able to impersonate the servers: run ramctrl secrets rotate, and give clients the new ca.crt",
		}
	}
	return nil
}

// passwordKeyWarnings lists the nodes whose cluster key file cannot decrypt the passwords in the spec. The running
// cluster uses the copy of the key in the cluster state, so without this warning a lost key would be noticed only after
// a restore.
func passwordKeyWarnings(rec *state.Record, obs state.Observed) []string {
	if rec.Spec == nil || !slices.ContainsFunc(rec.Spec.Roles, func(r spec.Role) bool { return r.Password != "" }) {
		return nil
	}
	lacking := slices.DeleteFunc(slices.Sorted(maps.Keys(rec.Members)), func(name string) bool {
		return !obs.Nodes[name].Reachable || !obs.Nodes[name].Report.LacksPasswordKey
	})
	if len(lacking) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s a cluster key file that cannot decrypt the passwords in the spec, so a cluster "+
		"restored with it could not either: restore the original file, or use password_file", have(lacking))}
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
