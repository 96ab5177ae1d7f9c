package clustercmd

import (
	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

// ServiceURI returns the string that "ramctrl connect dsn" prints by default for a role and the database of the same
// name, but with the password. It uses only the Spec, TLS and CA of cluster. Like that command, it may save the CA's
// certificate, and returns an error if it cannot.
func ServiceURI(of *cli.App, cluster api.SpecResponse, name, password string) (string, error) {
	a := app{of}
	c := cluster.Spec
	e := directTo(c, dataNodes(c), false)
	if c.Endpoint != nil && !c.EndpointIsPooled() {
		e.useEndpoint(c)
	}
	e.workload = workloads[defaultWorkload]
	e.user = name
	e.dbname = name
	caFile, err := a.clientCAFile(cluster)
	if err != nil {
		return "", err
	}
	e.caFile = caFile
	info := e.libpq()
	info["password"] = password
	return info.URI(), nil
}
