"""The local machine and the Python interpreter: resources, disks and imports."""
