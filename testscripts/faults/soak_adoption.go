package faults

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// These scripts create and start a server without ram, with the programs in $1, the data directory $2, and the directory
// $3 for the socket and the log. A standby replicates from the host $4, through the slot $5.
const (
	existingPrimaryScript = asPostgres + ` "$1/initdb" --no-sync -A trust -E UTF8 --locale C -D "$2"
	printf 'host %s all 10.77.0.0/16 trust\n' all replication >> "$2/pg_hba.conf"
	` + startExistingScript
	existingStandbyScript = asPostgres + ` "$1/pg_basebackup" --no-sync -c fast -R -D "$2" -h "$4" -C -S "$5"
	` + startExistingScript
	startExistingScript = asPostgres + ` "$1/pg_ctl" -t 170 -D "$2" -l "$3/log" start \
		-o "-k $3 -h '*' -c shared_buffers=16MB"`
)

// existingNodes returns the nodes whose servers are adopted, beginning with the primary. Node s is cloned instead,
// because ram rejects the adoption of a delayed standby.
func (s *soak) existingNodes() []string { return cluster.Except(s.dataNodes(), "s") }

// formByAdoption is like form, but first starts a primary and its standbys without ram.
func (s *soak) formByAdoption() {
	nodes := s.existingNodes()
	s.startExisting(nodes[0], existingPrimaryScript)
	for _, node := range nodes[1:] {
		s.startExisting(node, existingStandbyScript, s.Host(nodes[0]), "manual_"+node)
	}
	s.existing = s.SystemID(nodes[0])
	s.form()
	for _, node := range nodes {
		if _, err := os.Stat(filepath.Join(s.StateDir(node), "before-ram")); err != nil {
			s.T().Fatalf("the server of node %s was not adopted: %v\n%s", node, err, s.Dump())
		}
	}
	// ram sets no password for an adopted superuser, and its own role cannot log in from the client's host.
	s.Psql(s.Primary(), "ALTER ROLE postgres PASSWORD 'secret'")
	s.UseSuperuser(cluster.Credentials{User: "postgres", Password: "secret"})
}

// startExisting runs one of the scripts on the host of a node. args are its arguments from $4 on.
func (s *soak) startExisting(node, script string, args ...string) {
	dir := filepath.Join(s.Dir(node), "outside")
	s.makeServerDir(dir)
	s.makeServerDir(s.DataDir(node))
	output, err := os.Create(filepath.Join(s.Dir(node), "existing.log"))
	s.must(err)
	defer output.Close()
	cmd := exec.Command("sh", append([]string{"-ec", script, "sh", s.installed().BinDir, s.DataDir(node), dir}, args...)...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = dir, cluster.Environment("HOME=/"), output, output
	s.must(s.HostOf(node).Start(cmd))
	if err := cmd.Wait(); err != nil {
		s.T().Fatalf("start the existing server of node %s: %v\n%s", node, err, cluster.Tail(output.Name(), 20))
	}
}

// bootstrapBlock returns the bootstrap block of the spec.
func (s *soak) bootstrapBlock() string {
	if s.existing != "" {
		return fmt.Sprintf("bootstrap {\nexisting {\nsystem_identifier = %q\n}\n}\n", s.existing)
	}
	return "bootstrap {\nrestore {\nrepository = \"main\"\nif_exists = true\n}\n}\n"
}

// adoptedRounds is the number of rounds for which a seed with the option adopted postpones the steps that replace every
// data directory. The adopted directories would otherwise last for only about four rounds.
const adoptedRounds = 15

// keepAdoptedData turns those steps into switchovers, in the first adoptedRounds.
func (r soakRounds) keepAdoptedData() {
	for _, round := range r[:min(len(r), adoptedRounds)] {
		for i, step := range round {
			if slices.Contains([]string{"restore", "rebuild", "major-upgrade"}, step.name) {
				round[i].soakStep = switchoverStep
			}
		}
	}
}
