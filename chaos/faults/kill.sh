#!/bin/sh
# Kills the node, as a crash does. systemd usually restarts it before the fault ends.

check() { systemctl is-active ranch-node; }
inject() { kill -KILL "$NODE_PID"; }
undo() { systemctl start ranch-node; }
