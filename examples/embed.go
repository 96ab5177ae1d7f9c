// Package examples provides the example files that ramctrl init copies.
package examples

import "embed"

// Files has the Ansible playbooks with their role, and the files with which a workflow installs ramctrl. The patterns must
// not match ansible/secrets, where the playbook saves keys. docker/Dockerfile.dockerignore lists the same paths.
//
//go:embed ansible/playbook.yml ansible/patch.yml ansible/roles
//go:embed gitops/install-ramctrl.sh gitops/.github/actions/ramctrl/action.yml
var Files embed.FS
