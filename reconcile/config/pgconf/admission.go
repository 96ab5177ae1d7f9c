package pgconf

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// WrittenAdmission returns the admission in configuration files.
func WrittenAdmission(f pg.ConfigFiles) state.Admission {
	if strings.Contains(f.Managed, "\n"+state.AdmissionSetting+" = '"+string(state.AdmissionClosed)+"'\n") {
		return state.AdmissionClosed
	}
	return state.AdmissionOpen
}

// LoadedAdmission returns the admission that a server has loaded. It is meaningful only if the server could be queried.
func LoadedAdmission(s pg.Server) state.Admission {
	return state.Admission(s.Settings[state.AdmissionSetting])
}

// closedHBA returns the lines of pg_hba.conf for a closed server, given the assigned ones. It keeps those for OwnRoles.
// The others are omitted and not merely overridden, because PostgreSQL would keep its previous rules if one of them
// were invalid. A closed server admits only ram's own roles.
func closedHBA(assigned []string) []string {
	const roleField = 2
	lines := []string{"local all " + pg.OwnSuperuser + " scram-sha-256"}
	for _, line := range assigned {
		fields := strings.Fields(line)
		if len(fields) <= roleField {
			continue
		}
		roles := fields[roleField]
		if slices.Contains(OwnRoles(), roles) || roles == strings.Join(OwnRoles(), ",") { // see linesForOwnRoles
			lines = append(lines, line)
		}
	}
	// The lines that the drift policy keeps come after these.
	return append(lines, "local all all reject", "host all all all reject")
}
