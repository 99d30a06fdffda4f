"""PyInstaller runs this file for each program that imports pyetcd."""

from PyInstaller.utils.hooks import collect_data_files, collect_submodules

datas = collect_data_files("pyetcd", subdir="ui/static")
datas += collect_data_files("pyetcd", subdir="monitoring")
datas += collect_data_files("pyetcd", subdir="deployment")
hiddenimports = collect_submodules("pyetcd.ctl")
