variable "path" {
  type        = string
  description = "directory of the calling spec, from the root of the repository"
}

variable "branch" {
  type        = string
  description = "branch that the cluster follows"
}

variable "nodes" {
  type        = map(object({ host = string, zone = optional(string) }))
  description = "hosts of the cluster, by node name"

  validation {
    condition     = length(var.nodes) >= 3
    error_message = "Automatic failover needs at least three nodes."
  }
}

variable "resources" {
  type        = object({ memory = string, cpus = number })
  description = "memory and processors of each host"
}

variable "parameters" {
  type        = map(string)
  default     = {}
  description = "PostgreSQL parameters that override the shared ones"
}

variable "backup_url" {
  type        = string
  description = "backup repository, which no other cluster may use"
}
