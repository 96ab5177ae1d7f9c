package nodeplan_test

import "testing"

const promotedExternally = "fail: PostgreSQL is a primary now, but was to be adopted as a standby of node b: ram leaves it untouched. Decide which of the two has the right data, and remove the other node from the spec"

func TestNextActionDuringAnAdoption(t *testing.T) {
	checkActions(t, []actionRule{
		{"adopt an existing server", "existing", "external", "adopt"},
		{"adopt a standby after the primary was adopted", "late-standby", "external", "adopt"},
		{"leave a replaced directory of an adopted standby to the leader", "adopted-standby", "external", ""},
		{"do not ask for the start of a replaced directory", "adopted-standby", "external stopped", ""},
		{"do not replace the data of an unadopted standby that was stopped", "late-standby", "external stopped", "fail: PostgreSQL is not running: start it as you did before, because ramd must log in to adopt it"},
		{"resume an adoption that was interrupted before the stop", "existing", "unguarded", "stop"},
		{"resume an adoption that was interrupted after the stop", "existing", "unwritten stopped", "write"},
		{"start an adopted server even after an interrupted attempt", "existing", "permit-used stopped", "start"},
		{"never run initdb where the spec declares existing data", "existing", "absent stopped", "fail: the data directory that bootstrap.existing describes is missing: restore it, or correct data_dir"},
		{"never adopt the data of another cluster", "existing", "external other-system", "fail: the data directory has the system identifier 8, but the spec expects 7: choose another data_dir, or correct bootstrap.existing"},
		{"adopt only a running server", "existing", "external stopped", "fail: PostgreSQL is not running: start it as you did before, because ramd must log in to adopt it"},
		{"wait for a starting server before adopting it", "existing", "external starting", ""},
		{"report a failed login", "existing", "external login-fails", "fail: ramd cannot log in to the running PostgreSQL: role missing"},
		{"roll back the adoption of a server that did not start", "existing", "did-not-start stopped", "roll-back"},
		{"record the rollback once the server runs as before", "existing", "external did-not-start", "roll-back"},
		{"do not restart a server that was stopped after the rollback", "existing", "external rolled-back stopped", "fail: PostgreSQL has its previous configuration and is not running: start it as you did before. It did not start with the configuration of the spec: no memory"},
		{"do not retry a rolled-back adoption automatically", "existing", "external rolled-back", "fail: PostgreSQL runs as it did before, because it did not start with the configuration of the spec: no memory; correct that, and run ramctrl apply"},
		{"do not write to the data directory of a starting standby", "existing-standby", "external unwritten starting", ""},
		{"do not stop an unresponsive server", "existing", "external hung", "fail: PostgreSQL does not respond to ramd, which must log in to adopt it: check its log"},
		{"do not adopt a promoted server as a standby", "existing-standby", "external writable", promotedExternally},
		{"do not kill an adopted standby that was promoted before the primary was adopted", "existing-standby", "writable", promotedExternally},
		{"do not rewind an adopted standby that was promoted before the primary was adopted", "existing-standby", "writable was-primary stopped", promotedExternally},
		{"do not adopt a standby as the primary", "existing", "external recovering", "fail: PostgreSQL is a standby now, but was to be adopted as the primary: ram leaves it untouched. Make it the primary again, as you did before"},
		{"do not promote a standby that was to be adopted as the primary", "existing", "unguarded recovering", "fail: PostgreSQL is a standby now, but was to be adopted as the primary: ram leaves it untouched. Make it the primary again, as you did before"},
		{"stop the primary when a standby is to replace it", "stepping-down", "external", "adopt"},
		{"resume an interrupted stop of the replaced primary", "stepping-down", "unguarded", "stop"},
		{"report that the replaced primary has stopped", "stepping-down", "unapplied stopped", "step-down"},
		{"leave the replaced primary stopped", "stepping-down", "stopped", ""},
		{"restart the replaced primary if no other server would archive its last WAL", "stepping-down", "unarchived unwritten stopped", "write"},
		{"never roll back an adoption once failovers are possible", "adopted", "did-not-start stopped", "start"},
		{"kill an adopted writable server when another node is the primary", "adopted-standby", "did-not-start writable", "kill"},
	})
}
