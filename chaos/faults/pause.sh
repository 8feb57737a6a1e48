#!/bin/sh
# Freezes the node, as heavy swapping or a suspended virtual machine does.

check() { kill -0 "$NODE_PID"; }
inject() { kill -STOP "$NODE_PID"; }
undo() { kill -CONT "$NODE_PID"; }
