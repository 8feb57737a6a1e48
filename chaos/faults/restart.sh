#!/bin/sh
# Stops the node gracefully, as a reboot or an upgrade does.

check() { systemctl is-active ranch-node; }
inject() { systemctl stop ranch-node; }
undo() { systemctl start ranch-node; }
