// Package stories tests ram as an operator uses it. A story is a [testscript] file that reads like a terminal session,
// and runs against a cluster of real ramd processes and PostgreSQL servers; see package cluster. The stories in
// testdata/mainpath run in make test, and those in testdata/integration in make test-integration.
//
//	node start a b c
//	ramctrl apply cluster.hcl --auto-approve
//	healthy
//	golden status ramctrl status
//
// TestTutorial runs the commands of examples/guides/tutorial.md, and compares their output with the same placeholders.
//
// # Commands
//
// These commands change the hosts, or wait for them:
//
//	install MAJOR...
//		Sets $BINDIR_MAJOR to the programs of each major version, or skips the story if one is not installed.
//	node start NODE... [FLAG...]
//		Starts ramd on the nodes, with additional flags. At its first start, a node gets a copy of cluster.hcl,
//		as $CLUSTER/NODE/cluster.hcl. The first node start waits until the nodes have formed a cluster.
//	node kill NODE...
//		Kills all processes of the nodes, as a power failure does.
//	barrier [NODE...]
//		Waits until the nodes, by default all, have observed their hosts again. Plans and the status then show
//		earlier changes to their servers and configuration files.
//	healthy
//		Passes a barrier, and waits for convergence.
//		It then checks that the plan is empty, that the servers have their roles and slots,
//		and that a new row of the table ledger reaches every standby.
//	edit FILE OLD NEW
//		Replaces every occurrence of OLD, of which there must be at least one.
//	append FILE LINE
//		Appends a line to a file.
//	connect COUNT [USER:PASSWORD@]NODE[,NODE...][/DATABASE]
//		Opens sessions as sql does, and keeps them until the command disconnect or the end of the story.
//	disconnect
//		Closes all those sessions.
//	commit SUBJECT
//		Commits cluster.hcl to the Git repository $REPOSITORY, and sets $COMMIT to the ID of the commit.
//
// A client has output, which testscript's stdout and stderr can match. It must succeed, or fail if it follows "!".
//
//	ramctrl ARG...
//		Runs ramctrl with the admin token and the addresses of the running nodes.
//	ramd NODE ARG...
//		Runs a subcommand of ramd on the state directory of a node.
//	sql [USER:PASSWORD@]NODE[,NODE...][/DATABASE] STATEMENT [PARAMETER...]
//		Executes a statement in a new session on each node, and prints its rows as "NODE: COLUMN | COLUMN". The
//		defaults are the superuser and the database postgres.
//
// These commands examine the output of a client. await and golden repeat it, so it must be safe to repeat.
//
//	await PATTERN CLIENT...
//		Waits until the output matches a regular expression. After "!", it waits until the client succeeds with
//		output that does not match.
//	golden FILE CLIENT...
//		Waits until the normalized output equals a file of the story. The output consists of standard output,
//		standard error, and the exit code unless that is zero. The flag -update rewrites the file.
//	capture NAME PATTERN
//		Sets a variable to the first submatch of a regular expression in the last standard output.
//
// # Variables
//
// Variables are expanded in commands, and in the files of a story whose names end in ".hcl".
//
//	$a $b $c $d       the addresses of the nodes
//	$CLUSTER          the directory with a subdirectory for each node
//	$BACKUPS          an empty directory for a backup repository
//	$REPOSITORY       an empty Git repository
//	$VERSION          PostgreSQL's major version
//	$BINDIR           the directory of PostgreSQL's programs
//	$TEMPLATE_BINDIR  the same, but with an initdb that copies a template, which is faster
//
// # Deterministic output
//
// A story must pass on a stalling machine and with every supported PostgreSQL. golden replaces the values of the
// variables with their names, and times, durations, LSNs, sizes, IDs and the Raft leader with placeholders. It omits
// the warnings about disks and known defects. Notes that appear only during a stall disappear when the client is
// repeated. The rest is up to the story:
//
//   - Use golden for plans, previews, the status and queries. Progress lines and events have no fixed order, so match
//     single lines of them.
//   - Disable automatic failover and set a long lease, unless the story is about a failover.
//   - Name the node to promote or to back up. If ram is to choose it, use capture.
//   - Standbys and reports lag. Use barrier after a manual change, and await or golden for work in the background.
//   - If the golden output takes more than a moment to appear, await a part of it first. Otherwise -update may record
//     the earlier state.
//   - A request that ram must reject is safe to repeat. Use await or golden, because a stall may cause another error.
//
// [testscript]: https://pkg.go.dev/github.com/rogpeppe/go-internal/testscript
package stories
