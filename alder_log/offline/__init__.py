"""Offline tools for the log. They run only while no server has the log open."""
