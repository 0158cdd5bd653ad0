"""Checks that the imports of the modules in client/python/src/lockd say what each one uses."""

import ast
import builtins
import collections
import dis
import importlib
import inspect
import pathlib
import symtable
import unittest

import lockd  # fails if the imports have a cycle


def loaded_names(code, operation):
    """Yield the names that an operation loads in code, or in the classes and functions inside it."""
    for instruction in dis.get_instructions(code):
        if instruction.opname == operation:
            yield instruction.argval
        elif inspect.iscode(instruction.argval):
            yield from loaded_names(instruction.argval, operation)


def annotation_names(annotation):
    for node in ast.walk(annotation):
        if isinstance(node, ast.Name):
            yield node.id
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield from annotation_names(ast.parse(node.value))


class Module:
    def __init__(self, path):
        self.name = "lockd" if path.stem == "__init__" else "lockd." + path.stem
        source = path.read_text(encoding="utf-8")
        self.tree = ast.parse(source)
        self.globals = vars(importlib.import_module(self.name))
        table = symtable.symtable(source, path.name, "exec")
        self.imported = {s.get_name() for s in table.get_symbols() if s.is_imported()} - {"annotations"}
        self.defined = {s.get_name() for s in table.get_symbols() if s.is_assigned()}
        code = compile(source, path.name, "exec")
        self.used_on_import = {*loaded_names(code, "LOAD_NAME"), *self.globals.get("__all__", ())}
        self.used_by_functions = set(loaded_names(code, "LOAD_GLOBAL"))
        annotations = [getattr(n, field, None) for n in ast.walk(self.tree) for field in ("annotation", "returns")]
        self.used_by_annotations = {name for a in annotations if a for name in annotation_names(a)}


MODULES = [Module(path) for path in sorted(pathlib.Path(lockd.__path__[0]).glob("*.py"))]


class Imports(unittest.TestCase):
    def test_functions_have_no_undefined_names(self):
        for module in MODULES:
            self.assertEqual(module.used_by_functions - {*module.globals, *vars(builtins)}, set(), module.name)

    def test_annotations_have_no_undefined_names(self):
        for module in MODULES:
            names = {**vars(builtins), **module.globals, "TYPE_CHECKING": True}
            for node in module.tree.body:
                if isinstance(node, ast.If) and getattr(node.test, "id", "") == "TYPE_CHECKING":
                    exec(compile(ast.Module([node], []), module.name, "exec"), names)
            self.assertEqual(module.used_by_annotations - set(names), set(), module.name)

    def test_all_imports_are_used(self):
        for module in MODULES:
            used = module.used_on_import | module.used_by_functions | module.used_by_annotations
            self.assertEqual(module.imported - used, set(), module.name)

    def test_names_are_unique(self):
        """In lockd.py, the later definition would replace the other."""
        counts = collections.Counter(name for module in MODULES for name in module.defined)
        self.assertEqual([name for name, count in counts.items() if count > 1], [])


unittest.main()
