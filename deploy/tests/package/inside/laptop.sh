# shellcheck shell=bash
# A machine with the package joins the zone of a container, and backs up through it.

joins() {
  add_ann
  expect "join" zoneward join --code-file /root/code
  has_said "zoneward.service is running and starts at each boot"
  expect "backup" zoneward backup /home
  restores /home
}
