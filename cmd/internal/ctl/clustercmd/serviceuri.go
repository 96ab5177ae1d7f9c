package clustercmd

import (
	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

// ServiceURI returns the string that "ramctrl connect dsn" prints by default for a role and the database of the same
// name, but with the password. It uses only the Spec and TLS of cluster. It warns if the string does not verify servers
// that have certificates.
func ServiceURI(of *cli.App, cluster api.SpecResponse, name, password string) string {
	a := app{of}
	c := cluster.Spec
	e := directTo(c, dataNodes(c), false)
	if c.Endpoint != nil && !c.EndpointIsPooled() {
		e.useEndpoint(c)
	}
	e.workload = workloads["general"]
	e.user = name
	e.dbname = name
	e.caFile = a.serverCAFile(cluster)
	if cluster.TLS && e.caFile == "" {
		a.Warn("With this connection string, clients do not verify the server's identity. " +
			"Add sslmode=verify-full, and sslrootcert with the path of the cluster's CA certificate.")
	}
	info := e.libpq()
	info["password"] = password
	return info.URI()
}
