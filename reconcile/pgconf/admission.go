package pgconf

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// AdmissionSetting has the state.Admission for which pg_hba.conf was written. PostgreSQL ignores it, but loads both at the
// same time. It is absent from the files of an open server.
const AdmissionSetting = "ram.admission"

// WrittenAdmission returns the admission in configuration files.
func WrittenAdmission(f pg.ConfigFiles) state.Admission {
	if strings.Contains(f.Managed, "\n"+AdmissionSetting+" = '"+string(state.AdmissionClosed)+"'\n") {
		return state.AdmissionClosed
	}
	return state.AdmissionOpen
}

// LoadedAdmission returns the admission that a server has loaded. It is meaningful only if the server could be queried.
func LoadedAdmission(s pg.Server) state.Admission {
	return state.Admission(s.Settings[AdmissionSetting])
}

// RolesWhileClosed returns the roles that can log in to a closed server. The role of the poolers is not among them, so that
// they route no client to it.
func RolesWhileClosed() []string { return []string{pg.OwnSuperuser, state.ReplicationRole} }

// closedHBA returns the lines of pg_hba.conf for a closed server, given the assigned ones. It keeps those for
// RolesWhileClosed. The others are omitted and not merely overridden, because PostgreSQL would keep its previous rules if
// one of them were invalid.
func closedHBA(assigned []string) []string {
	const roleField = 2
	lines := []string{"local all " + pg.OwnSuperuser + " scram-sha-256"}
	for _, line := range assigned {
		fields := strings.Fields(line)
		if len(fields) <= roleField {
			continue
		}
		switch roles := fields[roleField]; {
		case slices.Contains(RolesWhileClosed(), roles):
			lines = append(lines, line)
		case roles == strings.Join(OwnRoles(), ","): // see linesForOwnRoles
			fields[roleField] = strings.Join(RolesWhileClosed(), ",")
			lines = append(lines, strings.Join(fields, " "))
		}
	}
	// The lines that the drift policy keeps come after these.
	return append(lines, "local all all reject", "host all all all reject")
}
