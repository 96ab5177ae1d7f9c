package speccmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/spec"
)

// patroniFile is the configuration file of Debian's Patroni service.
const patroniFile = "/etc/patroni/config.yml"

// showPatroniHandover prints the commands that hand the released servers to Patroni. If onlyIfDone is set and ram still
// manages the server of any reachable node, it prints nothing.
func (a app) showPatroniHandover(ctx context.Context, client *api.Client, c *spec.Cluster, onlyIfDone bool) (shown bool, err error) {
	nodes, err := api.NodesRoute.Call(ctx, client)
	if err != nil {
		return false, err
	}
	if onlyIfDone && slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return n.State != status.NodeUnreachable && isStillManaged(c, n) }) {
		return false, nil
	}
	primary, err := releasedPrimary(nodes)
	if err != nil {
		return false, err
	}
	a.Info("%s", patroniHandover(c, nodes, primary))
	return true, nil
}

// isStillManaged reports whether ram still manages the node's server.
func isStillManaged(c *spec.Cluster, n api.NodeInfo) bool {
	node, _ := c.Node(n.Name)
	// For a server that was released to Patroni, ReleasedTo is the path of the configuration file that ramd has
	// written.
	return node.HasData() && !strings.HasSuffix(n.Report.ReleasedTo, ".yml")
}

// releasedPrimary returns the node whose server is the primary now. That may not be the primary at the time of the
// release, because a standby may have been promoted manually.
func releasedPrimary(nodes []api.NodeInfo) (string, error) {
	var primaries []string
	for _, n := range nodes {
		hasPrimaryData := n.Report.Data.State == pg.DirCluster && !n.Report.Data.Standby
		if n.Report.ReleasedTo != "" && n.State != status.NodeUnreachable && hasPrimaryData {
			primaries = append(primaries, n.Name)
		}
	}
	switch len(primaries) {
	case 0:
		return "", errors.New("no reachable node is the primary. If Patroni is already running on the primary's " +
			"host, continue with the commands printed earlier. Otherwise start ramd there, " +
			"or promote a standby with pg_ctl promote if that host is lost, and run ramctrl spec release --to patroni again")
	case 1:
		return primaries[0], nil
	}
	return "", fmt.Errorf("nodes %s are all primaries: make one of them a standby of the other, "+
		"and run ramctrl spec release --to patroni again", strings.Join(primaries, " and "))
}

// patroniHandover returns the commands in a safe order: Patroni must start on the primary first, and must stay paused
// until it runs on all nodes.
func patroniHandover(c *spec.Cluster, nodes []api.NodeInfo, primary string) string {
	var files, starts, missing []string
	stop := "systemctl disable --now ramd@" + c.Name
	for _, n := range nodes {
		file := n.Report.ReleasedTo
		start := on(n.Name, stop+" && systemctl unmask patroni && systemctl enable --now patroni")
		node, _ := c.Node(n.Name)
		switch {
		// A witness has no server for Patroni to run, so its ramd is only stopped.
		case !node.HasData():
			starts = append(starts, on(n.Name, stop))
			continue
		case isStillManaged(c, n):
			missing = append(missing, n.Name)
			continue
		case n.Name == primary:
			starts = slices.Insert(starts, 0, start)
		default:
			starts = append(starts, start)
		}
		files = append(files, on(n.Name, "mv --backup=numbered "+file+" "+patroniFile))
	}
	patronictl := "patronictl -c " + patroniFile
	text := []string{"\nPostgreSQL now runs without ram. There is no automatic failover until Patroni is active. " +
		"Run these commands as root, in this order:\n"}
	if len(missing) > 0 {
		text = append(text, fmt.Sprintf("BUT FIRST: PostgreSQL on %s is still managed by ram. "+
			"Wait until its ramd is reachable and has released it, and run ramctrl spec release --to patroni again. "+
			"Continue without it only if that host is lost.\n", strings.Join(missing, ", ")))
	}
	text = append(text, "1. Install the Patroni configuration. In each file, replace ETCD with the etcd addresses.")
	text = append(text, files...)
	text = append(text, "\n2. Remove any etcd state left by a previous cluster of this name. "+
		"patronictl prompts for confirmation.", on(primary, patronictl+" remove "+c.Name))
	text = append(text, "\n3. Replace ramd with Patroni, starting with the primary.")
	text = append(text, starts...)
	ready := `every member, and "Maintenance mode: on"`
	synchronous := c.Replication.Mode == spec.ModeQuorum && c.MaxSyncStandbys() > 0
	if synchronous {
		ready = `every member, one of them as "Sync Standby", and "Maintenance mode: on"`
	}
	text = append(text, "\n4. When the list shows "+ready+", resume Patroni.", on(primary, patronictl+" list"),
		on(primary, patronictl+" resume"))
	if synchronous && c.Replication.OnStandbyLoss == spec.OnStandbyLossDegrade {
		text = append(text, "\n5. Commits still block if no standby is left. To match on_standby_loss = \"degrade\", disable strict mode:",
			on(primary, patronictl+" edit-config --force -s synchronous_mode_strict=false"))
	}
	text = append(text, "\nThen remove the package ram. Keep /var/lib/ram as long as a data directory is in it.")
	return strings.Join(text, "\n")
}

func on(node, command string) string { return "   on " + node + ":  " + command }
