package devcluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// report is the JSON output of dev status, one for each dev cluster.
type report struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster"`
	Dir     string `json:"dir"`
	Spec    string `json:"spec"`
	// Ramds lists every ramd that was ever started, in the order of the spec.
	Ramds []ramdReport `json:"ramds"`
	// Status is the cluster status. If no ramd responds, it is nil and Reason is set.
	Status *status.Status `json:"status,omitempty"`
	Reason string         `json:"reason,omitempty"`
}

type ramdReport struct {
	Node string `json:"node"`
	// PID is zero if the ramd is not running.
	PID     int    `json:"pid"`
	UpMS    int64  `json:"up_ms"`
	Address string `json:"address"`
	Log     string `json:"log"`
}

const reportFormat = 1

func (d *dev) status(ctx context.Context, args []string) error {
	clusters, err := d.selected(args)
	if err != nil {
		return err
	}
	for i, p := range clusters {
		r := p.report(ctx)
		if d.JSON() {
			err = d.PrintJSON(r)
		} else {
			if i > 0 {
				d.Info("")
			}
			err = d.show(r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// selected returns the dev clusters to show: the one that is named, or all.
func (d *dev) selected(args []string) ([]*clusterDir, error) {
	if d.dir == "" && len(args) == 0 {
		// If there are none, find returns the error that explains how to start one.
		if clusters, err := d.all(nil); err != nil || len(clusters) > 0 {
			return clusters, err
		}
	}
	p, err := d.find(args)
	return []*clusterDir{p}, err
}

func (p *clusterDir) report(ctx context.Context) report {
	r := report{Format: reportFormat, Cluster: p.Cluster, Dir: p.dir, Spec: p.Spec}
	running := p.ramds()
	for _, m := range p.Nodes {
		line := ramdReport{Node: m.Name, Address: m.Address, Log: p.log(m.Name)}
		if q, runs := running[m.Name]; runs {
			line.PID, line.UpMS = q.pid, age(q.pid).Milliseconds()
		}
		r.Ramds = append(r.Ramds, line)
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	switch client, err := p.client(); {
	case len(running) == 0:
		r.Reason = "no ramd is running"
	case err != nil:
		r.Reason = "the ramds have not formed a cluster yet"
	default:
		status, err := api.StatusRoute.Call(ctx, client)
		if err != nil {
			r.Reason = err.Error()
			break
		}
		r.Status = &status
	}
	return r
}

func (d *dev) show(r report) error {
	style := d.Style()
	d.Info("Dev cluster %s  %s", style.Bold(r.Cluster), r.Dir)
	d.Info("  of %s\n", relativePath(r.Spec))
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "  NODE\tPID\tUP\tADDRESS\tLOG")
	stopped := false
	for _, m := range r.Ramds {
		pid, up := "-", "stopped"
		if m.PID != 0 {
			pid, up = fmt.Sprint(m.PID), render.Elapsed(time.Duration(m.UpMS)*time.Millisecond)
		}
		stopped = stopped || m.PID == 0
		fmt.Fprintf(table, "  %s\t%s\t%s\t%s\t%s\n", m.Node, pid, up, m.Address, m.Log)
	}
	if err := table.Flush(); err != nil {
		return err
	}
	d.Info("%s", text.String())
	if stopped {
		d.Info("%s\n", style.Notice("Some ramds are not running. Start them with: "+d.command("dev", "up", relativePath(r.Spec))))
	}
	if r.Status == nil {
		d.Info("%s", style.Notice("The cluster is not responding: "+r.Reason))
		return nil
	}
	return d.Print(render.Status(*r.Status, style))
}

// env prints the shell variables that connect ramctrl to the dev cluster.
func (d *dev) env(args []string) error {
	p, err := d.find(args)
	if err != nil {
		return err
	}
	if !p.formed() {
		return fmt.Errorf("the ramds of dev cluster %s have not formed a cluster yet: run %s", p.Cluster,
			d.devCommand("up", p))
	}
	// ramctrl connect dsn and ramctrl connect psql look for the CA certificates next to the token.
	if err := errors.Join(p.linkToken(), p.linkFromNode(transport.CABundleFile)); err != nil {
		return err
	}
	if d.Sys.Env("RAM_TOKEN") != "" { // RAM_TOKEN would take precedence over RAM_TOKEN_FILE
		fmt.Fprintln(d.Sys.Stdout, "unset RAM_TOKEN")
	}
	_, err = fmt.Fprintf(d.Sys.Stdout, "export RAM_ADDR=%s\nexport RAM_TOKEN_FILE=%s\n",
		render.ShellWord(strings.Join(p.addresses(), ",")), render.ShellWord(p.tokenFile()))
	return err
}
