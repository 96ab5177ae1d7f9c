package clustercmd

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"text/template"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/names"
	"github.com/ramhq/ram/spec"
)

func (a app) exampleCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "example",
		Short: "Generate configuration for third-party software",
	}
	cmd.AddCommand(a.haproxyCommand())
	return cmd
}

func (a app) haproxyCommand() *cobra.Command {
	p := haproxy{}
	cmd := &cobra.Command{
		Use:   "haproxy",
		Short: "Generate an HAProxy configuration",
		Long: `Print an HAProxy configuration with one port for the primary and one for the
standbys. HAProxy discovers each node's role through ramd's health checks.

Append the output to haproxy.cfg. Regenerate and replace it whenever the
cluster's nodes change.`,
		Example: `  ramctrl tools example haproxy >> /etc/haproxy/haproxy.cfg
  haproxy -c -f /etc/haproxy/haproxy.cfg && systemctl reload haproxy`,
		Args: cobra.NoArgs,
	}
	cmd.Flags().IntVar(&p.Port, "port", 5000, "`PORT` for connections to the primary")
	cmd.Flags().IntVar(&p.ReadPort, "read-port", 5001, "`PORT` for connections to the standbys, falling back to the primary")
	cmd.RunE = a.DoWithClient(func(ctx context.Context, client *api.Client, _ []string) error {
		resp, err := names.Applied(ctx, client)
		if err != nil {
			return err
		}
		text, err := p.configFor(resp.Spec)
		if err != nil {
			return err
		}
		_, err = fmt.Fprint(a.Sys.Stdout, text)
		return err
	})
	return cmd
}

// haproxy holds the ports on which HAProxy listens.
type haproxy struct{ Port, ReadPort int }

// haproxyConfig can be appended to any other configuration. An unresolvable node name does not prevent HAProxy from
// starting.
var haproxyConfig = template.Must(template.New("").Parse(`# PostgreSQL cluster {{.Cluster}}, ` +
	`from ramctrl tools example haproxy. Port {{.Port}} leads to the primary,
# port {{.ReadPort}} to the standbys, or to the primary while there is none.
{{- if .Restricted}}
# The api block of the cluster's spec must allow the address of this machine.
{{- end}}

defaults
    mode tcp
    timeout connect 5s
    # These also end a statement that runs silently for so long, and are therefore at their maximum. Keepalives detect
    # a lost client instead, and the checks a lost server.
    timeout client 24d
    timeout server 24d
    option clitcpka
    clitcpka-idle 10s
    clitcpka-intvl 5s
    clitcpka-cnt 3
    # A check can take 2 s while ramd restarts. Without this line it would time out after 250 ms.
    timeout check 3s
    # Retries would go to the old primary, once a second. It is faster to let the client reconnect.
    retries 0
    # One lost packet fails a check, so only three in a row close the sessions. HAProxy's default intervals would add
    # seconds to a failover.
    default-server check inter 250ms fastinter 50ms downinter 50ms fall 3 rise 1 observe layer4 error-limit 1 ` +
	`on-error mark-down on-marked-down shutdown-sessions init-addr last,libc,none

frontend {{.Cluster}}_write
    bind :{{.Port}}
    default_backend {{.Cluster}}_primary

frontend {{.Cluster}}_read
    bind :{{.ReadPort}}
    use_backend {{.Cluster}}_standbys if { nbsrv({{.Cluster}}_current) gt 0 }
    default_backend {{.Cluster}}_primary

backend {{.Cluster}}_primary
    option httpchk OPTIONS /primary
{{- range .Servers}}
    {{.}}
{{- end}}

backend {{.Cluster}}_standbys
    balance leastconn
    option httpchk OPTIONS /replica
    # A standby that lags keeps its sessions, but new ones go to a standby that does not.
    tcp-request content set-var(txn.current) nbsrv({{.Cluster}}_current)
    acl any_lags nbsrv({{.Cluster}}_standbys),sub(txn.current) gt 0
{{- range .Nodes}}
    use-server {{.Name}} if any_lags { srv_is_up({{$.Cluster}}_current/{{.Name}}) }
{{- end}}
{{- range .Servers}}
    {{.}}
{{- end}}

# This backend only checks the lag, and has no sessions.
backend {{.Cluster}}_current
    option httpchk OPTIONS /replica?lag=16MB
{{- range .Servers}}
    {{.}}
{{- end}}
`))

func (p haproxy) configFor(c *spec.Cluster) (string, error) {
	var servers []string
	for _, n := range dataNodes(c) {
		servers = append(servers, fmt.Sprintf("server %s %s port %d", n.Name, net.JoinHostPort(n.Host,
			strconv.Itoa(n.Ports.Postgres)), n.Ports.API))
	}
	var text strings.Builder
	err := haproxyConfig.Execute(&text, struct {
		haproxy
		Cluster    string
		Nodes      []spec.Node
		Servers    []string
		Restricted bool
	}{p, c.Name, dataNodes(c), servers, c.API != nil && len(c.API.Allow) > 0})
	return text.String(), err
}
