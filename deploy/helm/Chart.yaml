apiVersion: v2
name: alder
description: An indexing server for live analytics on event streams
version: 0.1.0
appVersion: 0.1.0
