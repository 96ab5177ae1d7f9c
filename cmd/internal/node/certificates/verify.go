package certificates

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg/instance"
)

const (
	verifyTimeout = 2 * time.Second
	// maxVerifyFailures is the number of failed verifications after which a problem is reported. They take about 5 s,
	// which gives a server time to start.
	maxVerifyFailures = 10
)

// target is a postmaster with the certificate that it should present. The zero value needs no verification.
type target struct {
	inst        *instance.Instance
	pid         int
	certificate string // in PEM format
	host        string
	port        int
	caFile      string
}

// verification is the result of the attempts to verify a target.
type verification = local.Result[target, struct{}]

// newVerification returns the check that verifies each of the Keeper's targets until that succeeds.
func newVerification(k *Keeper) *local.Check[target, struct{}] {
	return local.NewCheck(local.CheckConfig[target, struct{}]{
		Name: "the certificate of PostgreSQL", Log: k.env.Log, Timeout: verifyTimeout,
		Subject: func() (target, bool) { return k.status.Load().target, true },
		Measure: func(ctx context.Context, t target, _ struct{}) (struct{}, error) { return struct{}{}, k.verify(ctx, t) },
		IntervalAfter: func(latest verification) time.Duration {
			if latest.Measured() {
				return local.Never
			}
			return min(time.Duration(latest.Failures)*100*time.Millisecond, 5*time.Second)
		},
	})
}

// verify connects to the local server as another node would, and verifies that it presents the target's certificate.
func (k *Keeper) verify(ctx context.Context, t target) error {
	if t == (target{}) {
		return nil
	}
	current := k.status.Load()
	// The certificate in current.expected belongs to the newer target.
	if current.target != t {
		return errors.New("the server or its certificate has changed")
	}
	caCerts, err := readLinked(t.inst.SystemUser(), t.caFile)
	if err != nil {
		return err
	}
	addr := transport.Address(k.env.Resolver.Address(t.host), t.port)
	err = transport.VerifyPostgres(ctx, addr, t.host, current.expected, caCerts)
	if errors.Is(err, transport.ErrOtherCertificate) {
		// The server has not loaded the file, and nothing else would detect that. A reload lets the next attempt succeed.
		err = errors.Join(err, t.inst.Process.Reload())
	}
	return err
}

func (t target) isVerifiedBy(latest verification) bool {
	return t != (target{}) && latest.Subject == t && latest.Measured()
}

// problemIn returns state.Report.TLSProblem if the verification of t has failed repeatedly, and otherwise an empty string.
func (t target) problemIn(latest verification) string {
	if latest.Subject != t || latest.Failures < maxVerifyFailures {
		return ""
	}
	return fmt.Sprintf("could not verify the certificate of PostgreSQL: %v: see %s", latest.Err, t.inst.LogFile())
}
